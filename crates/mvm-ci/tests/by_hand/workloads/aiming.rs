//! Aimed faults find a window between two file calls, and a replay finds it again.

use super::{TOPOLOGY, Test};

/// On request, the server rewrites a file in place. It needs the content at each start.
const SERVER: &str = r#"['sh', '-c', '''
test -e /data/meta && ! test -s /data/meta && echo TORN
test -p /tmp/ask || mkfifo /tmp/ask
httpd -f &
while :; do read -r line </tmp/ask && echo new >/data/meta; done''']
data_disk = true"#;

#[test]
fn a_kill_within_an_operation_is_named_and_replayed() {
    let faults = "kinds = ['kill', 'update'], operations.update.begin = 'echo >/tmp/ask'";
    let topology = TOPOLOGY
        .replace(r#"["httpd", "-f"]"#, SERVER)
        .replace("port = 80", "port = 80, forbidden_logs = ['^TORN']")
        .replace("kinds = []", faults);
    let test = Test::new(&topology, "pass");
    let hit = "killed before write /data/meta, during update";
    let run = test.run_of(&test.expect("test . --time 15s --seed 1", 1, hit));
    for file in ["verdict.json", "report.html"] {
        assert!(test.read(&run, file).contains(hit), "{file}");
    }
    test.expect(&format!("replay {run}"), 1, hit);

    let fixed = topology.replace(">/data/meta", ">>/data/log");
    let replay = format!("replay {run} --test .");
    test.write("topology.toml", &topology.replace("/meta", "/moved"));
    test.expect(&format!("{replay} --repeat 1"), 1, "TORN");
    test.write("topology.toml", &fixed);
    test.expect(&replay, 0, "missed its point: write /data/meta");
    test.write(
        "topology.toml",
        &fixed.replace("kinds =", "only.web = ['-stop'], kinds ="),
    );
    test.expect(&replay, 0, "does not allow tracing");
}
