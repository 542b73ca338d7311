//! Shards with real episodes. `commands/merge.rs` has the rules of a merge.

use std::fs;

use super::{TOPOLOGY, Test};

#[test]
fn a_failure_of_a_shard_replays_in_another_checkout() {
    let [here, there] =
        [(); 2].map(|()| Test::new(TOPOLOGY, "os.path.exists('bug') and values.clear()"));
    let hunt = "test . --for 1ms --hunt-id 1 --shard";
    here.expect(&format!("{hunt} 1/2"), 0, "passed; this is shard 1/2");
    here.expect("merge mvm-ci-runs", 3, "shard 2/2 is missing");
    there.write("bug", "");
    there.expect(&format!("{hunt} 2/2"), 1, "process 0 ");
    let download = here.0.path().join("mvm-ci-runs/download");
    fs::rename(there.0.path().join("mvm-ci-runs"), download).unwrap();
    drop(there);

    let merged = here.expect("merge mvm-ci-runs", 1, "1 of 2 episodes passed");
    assert!(merged.contains("\n    process 0 "), "{merged}");
    here.write("bug", "");
    let replayed = here.expect("replay latest --test .", 1, "process 0 ");
    let episode = replayed.lines().next().unwrap().split_once(": ").unwrap().1;
    let command = format!("mvm-ci replay {episode} --test .\n");
    assert!(merged.ends_with(&command), "{merged}");
}
