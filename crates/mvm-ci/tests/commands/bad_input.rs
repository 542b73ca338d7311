//! What the program says to wrong input and an unfit host: what was tried, what was found, and the exit code.

use std::{
    fs,
    net::TcpListener,
    os::unix::fs::PermissionsExt,
    path::Path,
    process::{Command, Output},
};

use crate::ports::free_ports;

const USAGE: i32 = 2;
const UNFIT: i32 = 4;

struct Case {
    command: Command,
    folder: tempfile::TempDir,
}

impl Case {
    /// The program with `arguments`, in an empty folder of its own.
    fn new(arguments: &[&str]) -> Case {
        let folder = tempfile::tempdir().unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_mvm-ci"));
        command.args(arguments).current_dir(folder.path());
        Case { command, folder }
    }

    fn path(&self) -> &Path {
        self.folder.path()
    }

    fn env(mut self, name: &str, value: &str) -> Case {
        self.command.env(name, value);
        self
    }

    /// Has a shell script come before the host's program of this name.
    fn program(self, name: &str, script: &str) -> Case {
        let program = self.path().join(name);
        fs::write(&program, format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        let path = format!("{}:/usr/bin:/bin", self.path().display());
        self.env("PATH", &path)
    }

    /// Expects an exit code, and every one of `words` in what was said.
    #[track_caller]
    fn check(mut self, code: i32, words: &[&str]) -> String {
        let Output {
            status,
            stdout,
            stderr,
        } = self.command.output().unwrap();
        let said = String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned();
        assert_eq!(status.code(), Some(code), "{said}");
        for word in words {
            assert!(said.contains(word), "{word:?} is not in:\n{said}");
        }
        said
    }
}

/// Three ports of loopback that are free now, as the member list of a node alone.
fn alone() -> String {
    let ports = free_ports(3);
    format!("1=127.0.0.1:{}:{}:{}", ports[0], ports[1], ports[2])
}

#[test]
fn an_unknown_scenario_is_answered_with_those_there_are() {
    Case::new(&["test", "clutser"]).check(USAGE, &["\"clutser\"", "cluster", "simple-network"]);
}

#[test]
fn without_a_name_the_first_lines_say_what_runs_and_how_to_run_the_users_test() {
    for (file, test) in [
        ("topology.toml", "."),
        ("compose.yaml", "."),
        ("redis/topology.toml", "./redis"),
        ("scenarios/web/docker-compose.yml", "./scenarios/web"),
        ("Ada's test/topology.toml", r"'./Ada'\''s test'"),
        (".hidden/topology.toml", "DIR"),
        ("Cargo.toml", "DIR"),
    ] {
        // The report cannot be written, which ends the command before any machine boots.
        let mut case = Case::new(&["test", "--json", "--junit", "/dev/null/junit.xml"]);
        let path = case.path().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "").unwrap();
        let output = case.command.output().unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        let expected = format!(
            "mvm-ci: no test is named, so this runs the built-in scenarios, which test mvm-ci itself\n\
             mvm-ci: to run your own test: mvm-ci test {test}\n"
        );
        assert!(stderr.starts_with(&expected), "{file}: {stderr}");
        serde_json::from_slice::<serde_json::Value>(&output.stdout).expect(file);
    }
    let named = Case::new(&["test", "cluster", "--junit", "/dev/null/junit.xml"]);
    assert!(!named.check(USAGE, &[]).contains("no test is named"));
}

#[test]
fn a_new_built_in_name_does_not_hide_the_users_test() {
    Case::new(&["test", "plan", "--list"]).check(0, &["ten checkboxes"]);
    let case = Case::new(&["test", "plan", "--list"]);
    fs::write(case.path().join("plan.toml"), "[machines").unwrap();
    case.check(USAGE, &["plan.toml"]);
}

#[test]
fn flags_of_workloads_are_refused_without_one() {
    for flag in ["--faults=power", "--keep-going"] {
        Case::new(&["test", "cluster", "--list", flag]).check(USAGE, &["section [workload]"]);
    }
}

#[test]
fn a_run_of_another_host_is_told_the_flag_that_names_its_test() {
    for command in ["replay", "shrink"] {
        let case = Case::new(&[command, "."]);
        let saved = r#"{"version": 1, "test": "/no/such/test", "seed": 1, "kind": "register", "clients": 1, "time_ms": 1,
            "faults": [], "exercised": null, "broken": "safety"}"#;
        fs::write(case.path().join("workload.json"), saved).unwrap();
        case.check(USAGE, &["/no/such/test", "hint: --test DIR"]);
    }
}

/// The build fails before any machine starts, and its exit code shows the variant.
#[test]
fn a_variant_is_named_and_reaches_repeated_runs() {
    let topology = "build.out = 'exit 7'
        variants.safe.build.first = 'exit 8'
        workload = { kind = 'set', client = 'etcd' }
        [machines.n]";
    let saved = r#"{"version": 2, "test": "kv.toml", "selection": {"variant": "safe"}, "seed": 1,
        "kind": "set", "clients": 1, "time_ms": 1000, "faults": []}"#;
    let case = |line: &str| {
        let case = Case::new(&Vec::from_iter(line.split(' ')));
        fs::write(case.path().join("kv.toml"), topology).unwrap();
        fs::write(case.path().join("workload.json"), saved).unwrap();
        case
    };
    let said = case("test kv.toml").check(UNFIT, &["exit code 7"]);
    assert!(!said.contains("using the variant"), "{said}");
    let safe = ["using the variant safe of kv", "exit code 8"];
    let said = case("test kv.toml --variant safe --json").check(UNFIT, &safe);
    assert!(said.contains(r#""--variant","safe""#), "{said}");
    assert!(said.contains(r#""kv-safe""#), "{said}");
    case("replay .").check(UNFIT, &safe);
    case("test kv.toml --variant save").check(USAGE, &["no variant"]);
    case("test cluster --variant safe").check(USAGE, &["--variant"]);
}

#[test]
fn images_are_built_of_nothing_but_a_topology() {
    Case::new(&["image", "build", "none"]).check(USAGE, &["could not read the topology", "none"]);
    let case = Case::new(&["image", "build", "."]);
    let topology = "[machines.one]\nmemory_mb = 128\n";
    fs::write(case.path().join("topology.toml"), topology).unwrap();
    case.check(USAGE, &["topology.toml:2", "did you mean \"memory_mib\"?"]);
}

#[test]
fn a_host_without_qemu_is_unfit_and_told_the_package() {
    let words = ["qemu-system-", "mvm-ci doctor"];
    Case::new(&["test", "simple-network"])
        .env("PATH", "/nowhere")
        .check(UNFIT, &words);
    let words = ["QEMU is missing", "apt-get install", "qemu-system-"];
    Case::new(&["demo"])
        .env("PATH", "/nowhere")
        .check(UNFIT, &words);
    let words = ["QEMU", "to install what is missing", "qemu-system-"];
    let said = Case::new(&["doctor"])
        .env("PATH", "/nowhere")
        .check(UNFIT, &words);
    assert!(said.contains("`mvm-ci serve` still works"), "{said}");
    Case::new(&["doctor", "--json"])
        .env("PATH", "/nowhere")
        .check(UNFIT, &["\"findings\":[", "\"install\":\""]);
    // Nodes run jobs without it, in one of two ways.
    let isolation = said.lines().find(|line| line.starts_with("job isolation"));
    let ways = ["in a PID namespace", "under a subreaper"];
    assert!(
        isolation.is_some_and(|line| ways.iter().any(|way| line.contains(way))),
        "{said}"
    );
}

#[test]
fn a_qemu_that_is_too_old_is_told_its_version() {
    Case::new(&["test", "simple-network"])
        .program(
            mvm_machine_core::arch::HOST.qemu,
            "echo QEMU emulator version 6.2.0",
        )
        .check(UNFIT, &["6.2 at", "it must be 7.2"]);
}

/// The first run needs a network; apt knows what is wrong with it.
#[test]
fn a_host_that_is_offline_is_told_what_was_not_downloaded() {
    let complaint = "echo \"E: Failed to fetch http://deb.example/a.deb  Could not resolve 'deb.example'\" >&2; exit 100";
    let case = Case::new(&["test", "simple-network"])
        .program(
            mvm_machine_core::arch::HOST.qemu,
            "echo QEMU emulator version 7.2.0",
        )
        .program("apt-cache", complaint)
        .program("apt-get", complaint);
    let home = case.path().display().to_string();
    let cache = case.path().join("cache").display().to_string();
    let words = [
        "could not download http://deb.example/a.deb: Could not resolve 'deb.example'; check this host's network",
        "http_proxy",
    ];
    // There may be a guest kit in the home of who runs this.
    case.env("HOME", &home)
        .env("MVM_CI_CACHE", &cache)
        .check(UNFIT, &words);
}

#[test]
fn a_home_without_room_for_the_cache_is_told_the_variable() {
    for command in ["doctor", "demo"] {
        let case = Case::new(&[command]);
        fs::write(case.path().join("home"), "not a folder").unwrap();
        let cache = case.path().join("home/cache").display().to_string();
        case.env("MVM_CI_CACHE", &cache).check(
            UNFIT,
            &["is not a directory", "set MVM_CI_CACHE to a directory"],
        );
    }
    let case = Case::new(&["image", "list"]);
    case.env("HOME", "")
        .env("XDG_CACHE_HOME", "")
        .env("MVM_CI_CACHE", "")
        .check(UNFIT, &["set MVM_CI_CACHE to a writable directory"]);
}

#[test]
fn a_place_where_no_run_folder_can_be_made_is_told_the_flag() {
    let case = Case::new(&["test", "simple-network", "--runs", "file/runs"]);
    fs::write(case.path().join("file"), "in the way").unwrap();
    case.check(3, &["could not write", "file/runs", "hint: --runs PATH"]);
}

#[test]
fn a_file_that_is_no_kernel_is_refused_before_anything_boots() {
    Case::new(&["test", "simple-network", "--kernel", "/etc/hostname"])
        .check(UNFIT, &["/etc/hostname", "kernel"]);
    Case::new(&["test", "simple-network", "--kernel", "/no/such/file"])
        .check(UNFIT, &["/no/such/file"]);
}

#[test]
fn a_port_that_is_taken_is_named_with_the_setting_that_moves_it() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let members = alone();
    Case::new(&[
        "serve",
        "--listen",
        &address,
        "--members",
        &members,
        "--data-dir",
        "data",
    ])
    .check(UNFIT, &[&address, "in use", "set listen to another"]);
}

#[test]
fn a_data_directory_that_cannot_be_written_is_named() {
    let case = Case::new(&["serve", "--members", &alone(), "--data-dir", "file/data"]);
    fs::write(case.path().join("file"), "in the way").unwrap();
    case.check(
        UNFIT,
        &["could not write to the data directory", "file/data"],
    );
}

/// The program starts itself again to restore; what it says must come through.
#[test]
fn a_backup_that_is_none_is_named() {
    let arguments = ["serve", "--data-dir", "data", "--restore", "backup"];
    let case = Case::new(&arguments);
    fs::write(case.path().join("backup"), "not a database").unwrap();
    case.check(UNFIT, &["could not restore from backup", "not a database"]);
}

#[test]
fn a_malformed_configuration_names_line_and_key() {
    let case = Case::new(&["serve"]);
    fs::write(
        case.path().join("mvm-ci.toml"),
        "node_id = 1\nlisen = \"[::]:1\"\n",
    )
    .unwrap();
    case.check(USAGE, &["mvm-ci.toml", "2", "lisen"]);
    let case = Case::new(&["serve"]);
    fs::write(case.path().join("mvm-ci.toml"), "node_id = 1\nlisten = 5\n").unwrap();
    case.check(USAGE, &["mvm-ci.toml", "2", "listen"]);
}

#[test]
fn a_misspelt_variable_is_named() {
    let words = ["MVM_CI_SERVR", "did you mean MVM_CI_SERVER?"];
    let list = ["job", "list", "--timeout", "100ms"];
    Case::new(&list).env("MVM_CI_SERVR", "x").check(4, &words);
    let serve = ["serve", "--data-dir", "data", "--restore", "none"];
    let words = ["MVM_CI_SLOT", "did you mean MVM_CI_SLOTS?"];
    Case::new(&serve)
        .env("MVM_CI_SLOT", "x")
        .check(UNFIT, &words);
}

#[test]
fn with_json_an_error_is_the_only_line() {
    for command in "test replay shrink explain debug pack regress".split(' ') {
        for argument in ["t.toml", "missing", "--wrong"] {
            let mut case = Case::new(&[command, argument, "--json"]);
            fs::write(case.path().join("t.toml"), "wrong = 1").unwrap();
            let output = case.command.output().unwrap();
            let result: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
            assert_eq!(result["command"], command);
            assert_eq!(result["exit_code"], output.status.code().unwrap());
            assert!(result["error"].is_string(), "{result}");
        }
    }
}
