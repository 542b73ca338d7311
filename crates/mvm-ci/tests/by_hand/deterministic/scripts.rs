//! Scripts on virtual time, and their replays.

use std::{
    io::{BufRead, BufReader},
    process::{Command, Stdio},
};

use super::{EXACT, Ran, Test, on_a_busy_host};

const RUN: &str = "test . --deterministic --seed 7";

#[test]
fn the_same_seed_gives_the_same_run_on_a_quiet_a_busy_and_a_stalling_host() {
    let test = Test::script(include_str!("racy.py"));
    let run = |variable: &str| test.expect(&format!("{variable}{RUN}"), 0, "power loss");
    let quiet = run("");
    for other in [on_a_busy_host(|| run("")), run("STALL=1 ")] {
        assert_eq!(other.hashes(), quiet.hashes());
        assert_eq!(other.after("seen: "), quiet.after("seen: "));
    }
    // The order of the writes depends on the schedule alone.
    let race = |line: &str| test.expect(line, 0, "passed").after("race: ").to_owned();
    assert!((8..16).any(
        |seed| race(&format!("test . --deterministic --seed {seed}")) != quiet.after("race: ")
    ));
    let without = || race("NORMAL=1 test . --seed 7");
    let first = without();
    assert!((0..8).any(|_| without() != first));
}

#[test]
fn a_replay_with_another_failure_or_module_is_not_exact() {
    let test = Test::script(
        "import os, sys\nsys.path.append(os.path.dirname(__file__) + '/lib')\nimport helper\nn1.copy_from_host('rows', '/data')\nassert False, os.environ.get('PLANT', 'a')\n",
    );
    std::fs::create_dir(test.path().join("lib")).unwrap();
    test.write("lib/helper.py", "");
    test.write("rows", "1");
    let replay = format!("replay {}", test.expect(RUN, 1, "AssertionError: a").name());
    test.expect(&replay, 1, EXACT);
    test.expect(
        &format!("PLANT=b {replay}"),
        1,
        "as failed (AssertionError: a)",
    );
    test.write("lib/helper.py", "# changed");
    test.write("rows", "22");
    test.expect(&replay, 1, "the module helper differs")
        .expect(1, "differ from the recorded ones: the file lib/helper.py");
    let recorded = test.expect(&format!("{replay} --recorded"), 1, EXACT);
    assert!(recorded.read("inputs.json").contains("the kernel"));

    let other = Test::new(&[]);
    let pack = format!("pack {} -o bug", recorded.folder().display());
    other.expect(&pack, 0, "lib/helper.py");
    drop(test);
    let refusal = "not trusted: it needs a script";
    other.expect("replay bug", 2, refusal);
    let trusted = other.expect("replay bug --trust", 1, EXACT);
    other.expect(&format!("replay {}", trusted.name()), 2, refusal);
}

#[test]
fn every_fault_has_its_effect_and_replays_exactly() {
    let test = Test::script(include_str!("faults.py"));
    let ran = test.expect(RUN, 0, "passed");
    let again = test.expect(&format!("replay {}", ran.name()), 0, EXACT);
    assert_eq!(again.record()["exact"], true);
}

#[test]
fn the_size_of_socket_buffers_does_not_change_a_run() {
    let test = Test::script(include_str!("buffers.py"));
    let ran = test.expect(RUN, 0, "passed");
    let again = test.expect(&format!("SMALL=1 replay {}", ran.name()), 0, EXACT);
    if again.said.contains("the host does not let") {
        println!("skipped: the host does not let a process change the sockets of another");
    }
}

#[test]
fn a_replay_that_differs_says_where_and_does_not_pass() {
    let script = "import helper, os, time
start_all()
time.sleep(3)
n2.succeed('echo ' + os.environ.get('PLANT', 'a'))
";
    let test = Test::script(script);
    test.write("helper.py", "");
    let ran = test.expect(RUN, 0, "passed");
    for input in [
        "QEMU",
        "the kernel",
        "the image of n1",
        "the file test.py",
        "the module helper",
        "mvm-ci",
    ] {
        assert!(ran.record()["inputs"][input].is_string(), "{input}");
    }
    let replay = format!("replay {}", ran.name());
    test.expect(&format!("{replay} --cold"), 2, "would be another run");
    let planted = test.expect(
        &format!("PLANT=b {replay}"),
        3,
        "machine n2 first differs at 3.0",
    );
    assert!(!planted.said.contains(EXACT));
    assert_eq!(planted.record()["exact"], false);

    test.write("test.py", &format!("{script}# a comment\n"));
    let changed = test.expect(
        &replay,
        0,
        "not the same run as the original: the file test.py differs",
    );
    assert!(!changed.said.contains(EXACT));
}

#[test]
fn a_replay_stops_at_a_time_with_a_shell_in_every_machine() {
    let test = Test::script(
        "import time
start_all()
for word in ['early', 'late']:
    for node in machines:
        node.succeed(f'echo {word} on $(hostname) > /state')
    time.sleep(10)
assert False
",
    );
    let ran = test.expect(RUN, 1, "AssertionError");
    let replay = format!("replay {} --until", ran.name());
    test.expect(&format!("{replay} 1m"), 2, "the run ended at 20.");
    let mut command = test.command(&format!("{replay} 9.5s"));
    let mut stopped = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(stopped.stdout.take().unwrap())
        .lines()
        .map(Result::unwrap);
    let is_stopped = lines.any(|line| line.contains("stopped at 9.500000s, exact so far"));
    let stays = lines.any(|line| line.contains("until Ctrl-C"));
    let looked = ["n1", "n2"].map(|name| {
        test.command(&format!("ssh {name} -- sleep 1; cat /state"))
            .output()
    });
    let interrupt = Command::new("kill")
        .args(["-INT", &stopped.id().to_string()])
        .status();
    let rest = Vec::from_iter(lines).join("\n");
    stopped.wait().unwrap();
    assert!(
        is_stopped && stays && interrupt.unwrap().success(),
        "{rest}"
    );
    let states = looked.map(|output| String::from_utf8(output.unwrap().stdout).unwrap());
    assert_eq!(states, ["early on n1\n", "early on n2\n"]);
    assert!(!rest.contains("AssertionError"), "{rest}");
}

#[test]
#[ignore = "it downloads a kernel"]
fn a_replay_with_an_empty_cache_is_exact() {
    let test = Test::script(include_str!("racy.py"));
    let ran = test.expect(RUN, 0, "passed");
    let mut replay = test.command(&format!("replay {}", ran.name()));
    let ran = Ran::of(replay.env("MVM_CI_CACHE", test.path().join("cache")));
    ran.expect(0, "built the snapshot").expect(0, EXACT);
}

#[test]
fn busy_processors_of_one_machine_take_turns() {
    let script = "
n.succeed('echo \"while [ ! -e /stop ]; do echo; done\" > /spin')
n.succeed('for p in 1 2 4; do taskset $p sh /spin > /count$p & done; sleep 1; touch /stop; wait')
with n.hang():
    pass
counts = [int(n.succeed(f'wc -l < /count{p}')) for p in [1, 2, 4]]
t.assertGreater(10 * min(counts), max(counts), counts)
";
    let test = Test::new(&[
        ("topology.toml", "[machines.n]\ncpus = 3\n"),
        ("test.py", script),
    ]);
    let ran = test.expect(RUN, 0, "passed");
    test.expect(&format!("replay {}", ran.name()), 0, EXACT);
}
