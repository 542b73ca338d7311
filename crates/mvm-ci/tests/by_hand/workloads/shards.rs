//! Shards with real episodes. `commands/merge.rs` has the rules of a merge.

use std::fs;

use super::{TOPOLOGY, Test};

#[test]
fn a_failure_of_a_shard_replays_in_another_checkout() {
    let [here, there] =
        [(); 2].map(|()| Test::new(TOPOLOGY, "os.path.exists('bug') and values.clear()"));
    let hunt = "test . --for 1ms --hunt-id 1 --shard";
    here.expect(&format!("{hunt} 1/2"), 0, "; this is shard 1/2");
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

/// Kills its QEMU after the workload, as many times as the file `kills` has bytes.
const SPOILING: &str = r#"
import os
workload.run()
if left := os.path.getsize(KILLS):
    os.truncate(KILLS, left - 1)
    os.kill(one.pid, 9)
    one.succeed("sleep 5")
"#;

#[test]
fn an_episode_that_loses_its_qemu_is_repeated_once() {
    let test = Test::new(TOPOLOGY, "pass");
    let kills = format!("{:?}", test.0.path().join("kills"));
    test.write("test.py", &SPOILING.replace("KILLS", &kills));
    test.write("kills", "1");
    let hunt = "test . --for 1ms --junit junit.xml";
    let remark = "1 episode was spoiled by the lab and repeated";
    let said = test.expect(&format!("{hunt} --seed 1 --shard 1/1"), 0, remark);
    let junit = test.read(".", "junit.xml");
    assert!(
        junit.contains(remark) && !junit.contains("<error"),
        "{junit}"
    );
    let [spoiled, passed] = ["s  spoiled  ", "s  passed   "]
        .map(|word| test.saved(said.split_once(word).unwrap().1.lines().next().unwrap()));
    assert_eq!(spoiled["seed"], passed["seed"]);
    test.expect("merge mvm-ci-runs", 0, remark);
    let merged: serde_json::Value = test.read("mvm-ci-runs", "verdict.json").parse().unwrap();
    assert_eq!(
        merged["tests"][0]["coverage"]["operations"],
        passed["coverage"]["operations"]
    );

    test.write("kills", "12");
    test.expect(hunt, 3, "0 of 1 episode passed");
}
