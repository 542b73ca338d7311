//! Programs that use `mvm-lab`.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::{Arc, mpsc},
    time::Duration,
};

use mvm_lab::{
    environment::{EnvironmentOptions, ReadyImage},
    event::{Details, Event, Stamped},
    fault::{Fault, NetworkFault},
    lab::{Lab, StartBy},
    node::Node,
    report,
    runner::{self, RunOptions, Stay},
    scenario::{Preparation, Run, Scenario},
    script::{Prompt, ScriptTest},
    seed::Seed,
    topology::{
        ClientPlan, Condition, Container, FaultKind, FaultPlan, GuestContent, GuestFile,
        ImageContents, ImageKind, MachineConfig, Member, MemoryPlan, NatKind, Promise, Provision,
        Reads, ScriptPlan, Topology, WorkloadKind, WorkloadPlan,
    },
    verdict::Verdict,
};
use mvm_workload::{Order, Plan, PlanError};

const KILL: &str = r#"
machines.a.memory_mib = 128
machines.b = { memory_mib = 128, services.web.command = ["httpd", "-f"] }
faults = { kinds = ["kill"], every = "1s" }
verdict.allow.nothing-tested = ["connections"]
[workload]
kind = "register"
program = ["python3", "client.py"]
port = 80
servers = ["b"]
clients = 1
time = "4s"
"#;

/// Keeps its registers in memory, so that it passes whatever happens to the server.
const CLIENT: &str = r#"
import json, sys

values = {}
for line in sys.stdin:
    call = json.loads(line)
    f, key, value, answer = call["f"], call["key"], call["value"], {"type": "ok"}
    if f == "leader":
        answer = {"type": "fail", "error": "unsupported"}
    elif f == "read":
        answer["value"] = values.get(key)
    elif f == "write":
        values[key] = value
    elif f == "cas" and values.get(key) == value[0]:
        values[key] = value[1]
    elif f == "cas":
        answer = {"type": "fail"}
    print(json.dumps(answer), flush=True)
"#;

const _: fn(ReadyImage) -> ImageContents = |ReadyImage {
                                                contents,
                                                machines: _,
                                                key: _,
                                                was_there: _,
                                            }| contents;
const _: fn(ScriptTest) -> Prompt = |ScriptTest {
                                         name,
                                         topology,
                                         script,
                                     }| Prompt {
    name,
    topology,
    script: Some(script),
};

fn parse(text: &str) -> Topology {
    Topology::parse(text, Path::new("topology.toml")).unwrap()
}

/// Returns the value that the product runs.
fn internal(topology: &Topology) -> mvm_topology::Topology {
    topology.clone().into()
}

#[track_caller]
fn assert_same(released: &Topology, expected: &mvm_topology::Topology) {
    assert_eq!(format!("{:?}", internal(released)), format!("{expected:?}"));
}

#[test]
fn a_topology_of_complete_literals_is_that_of_its_file() {
    let file = GuestFile {
        content: GuestContent::Text("x".to_owned()),
        mode: 0o600 | GuestFile::KEEP_CHANGES,
    };
    let machine = MachineConfig {
        name: "a".to_owned(),
        memory_mib: 256,
        cpus: 1,
        segments: vec![1],
        addresses: BTreeMap::new(),
        routes: BTreeMap::new(),
        gateway: false,
        data_disk: true,
        disks_mib: Vec::new(),
        services: Vec::new(),
        image: None,
        packages: Vec::new(),
        aliases: BTreeMap::new(),
        disabled_units: Vec::new(),
        owners: BTreeMap::new(),
        provision: Provision {
            files: [("/data/x".to_owned(), file)].into(),
            units: BTreeMap::new(),
            users: Vec::new(),
            environment: BTreeMap::new(),
        },
    };
    let topology = Topology {
        machines: vec![machine.clone()],
        image: ImageContents {
            kind: ImageKind::Minimal,
            suite: "bookworm".to_owned(),
            modules: Vec::new(),
            programs: Vec::new(),
            renamed_programs: Vec::new(),
            packages: Vec::new(),
            firewall: false,
        },
        memory: MemoryPlan::Shared,
        segments: BTreeMap::new(),
        boot_timeout: Duration::from_secs(180),
        script: ScriptPlan::default(),
        workload: Some(WorkloadPlan {
            kind: WorkloadKind::Set,
            client: ClientPlan::BuiltIn("etcd".to_owned()),
            port: 2379,
            ports: Vec::new(),
            consistency: Promise::Serializable,
            reads: Reads::Primary,
            at_least_once: false,
            clients: 10,
            time: Duration::from_secs(60),
            setup: Duration::from_secs(300),
            folder: PathBuf::new(),
        }),
        faults: FaultPlan {
            kinds: vec![FaultKind::Pause],
            every: Duration::from_secs(5),
            recovery: Duration::from_secs(120),
        },
    };
    let text = "workload = { kind = 'set', client = 'etcd', consistency = 'serializable' }
        faults.kinds = ['pause']
        machines.a.data_disk = true
        machines.a.files.'/data/x' = { text = 'x', mode = '0600', keep_changes = true }";
    assert_eq!(format!("{topology:?}"), format!("{:?}", parse(text)));
    let file = &internal(&topology).machines[0].provision.files["/data/x"];
    assert_eq!((file.mode, file.keep_changes), (0o600, true));
    let Member {
        config,
        number,
        cards,
        image,
    } = topology.members().unwrap().remove("a").unwrap();
    assert_eq!(
        (config.provision, image),
        (machine.provision, topology.image)
    );
    assert_eq!((number, cards.len()), (1, 1));
}

/// Whether a scenario has a model or a level that the released types lack.
fn is_unreleased(workload: &mvm_topology::WorkloadSection) -> bool {
    workload.client().is_none_or(|client| {
        ["kv", "stream", "increasing-ids"].contains(&client.kind.to_string().as_str())
            || client.consistency.to_string() == "eventual"
    })
}

#[test]
fn every_scenario_is_the_same_through_the_released_types() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../scenarios");
    // The compose files need a variable, so each gets a copy with an `.env` beside it.
    let copy = tempfile::tempdir().unwrap();
    let script = r#"cp -r "$0"/. . && for d in containers/*/; do echo REGISTRY=localhost:1 > "$d/.env"; done"#;
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", script]).arg(&root).current_dir(&copy);
    assert!(shell.status().unwrap().success());
    let containers = copy.path().join("containers");
    for (folder, name) in [(root, "topology.toml"), (containers, "compose.yaml")] {
        let entries = folder.read_dir().unwrap();
        let files = entries.map(|entry| entry.unwrap().path().join(name));
        let mut compared = 0;
        for file in files.filter(|file| file.is_file()) {
            match (Topology::read(&file), mvm_topology::Topology::read(&file)) {
                (Ok(released), Ok(expected)) if expected.workload.iter().any(is_unreleased) => {
                    assert!(released.workload.is_none());
                }
                (Ok(released), Ok(expected)) => {
                    assert_same(&released, &expected);
                    compared += 1;
                }
                // Some scenarios name files that only the full tier builds.
                (released, expected) => assert_eq!(
                    released.unwrap_err().to_string(),
                    expected.unwrap_err().to_string()
                ),
            }
        }
        assert!(compared >= 2, "{compared} of {name}");
    }
}

#[test]
fn settings_without_a_field_survive_an_edit_and_files_stay_files() {
    let text = r#"
        segments.2.nat = "symmetric"
        [workload]
        kind = "set"
        client = "etcd"
        clients = 10
        servers = ["a"]
        user = "u"
        password = "p"
        database = "d"
        exits.a = "failure"
        forbidden_logs = ["BUG"]
        preload = 5
        request_progress = false
        [faults]
        kinds = ["default", "corrupt"]
        machines = "all"
        only.b = ["kill"]
        failover = "3m"
        [machines.b]
        count = 2
        first_start = "true"
        services.s = { command = ["a"], first_command = ["b"] }
        [machines.a]
        image = "redis:7"
        container.init = true
        data_disk_mib = 64
        network = "public"
        segments = [1, 2]
        files."/.mvm/machine.json" = { text = '{"data_disk_mib": 0}', mode = "0" }
        files."/etc/mvm-ci/nat.nft".text = ""
        [verdict]
        deny.exit = "a"
    "#;
    let mut released = parse(text);
    let mut expected = mvm_topology::Topology::parse(text, Path::new("topology.toml")).unwrap();
    (released.machines[0].cpus, expected.machines[0].cpus) = (2, 2);
    assert_same(&released, &expected);
    let members = released.members().unwrap();
    assert!(members["router2"].config.is_nat_router() && !members["a"].config.is_nat_router());

    let text = "machines.a.files.'mvm-ci:machine'.text = '{\"is_router\": true}'";
    let error = Topology::parse(text, Path::new("t.toml"))
        .unwrap_err()
        .to_string();
    assert!(error.contains("the file \"mvm-ci:machine\""), "{error}");
}

#[test]
fn builders_keep_each_others_settings() {
    let mut container = Container::new("redis:7").with_init();
    container
        .depends_on
        .insert("b".to_owned(), Condition::Healthy);
    let json = serde_json::to_value(&container).unwrap();
    assert_eq!(json["options"]["init"], true);
    let machine = MachineConfig::new("a")
        .with_container(serde_json::from_value(json).unwrap())
        .with_data_disk_mib(64);
    let topology = Topology::new(vec![machine])
        .with_nat(2, NatKind::Symmetric)
        .unwrap();
    assert_eq!(topology.machines[0].container(), Some(container));
    assert_eq!(internal(&topology).machines[0].data_disk_mib, Some(64));
    assert!(topology.machines[1].is_nat_router());
}

#[test]
fn a_named_kill_survives_edits() {
    let check = |edit: fn(&mut Topology), expected: &[&str]| {
        let mut topology = parse(KILL);
        edit(&mut topology);
        let topology = internal(&topology);
        let kinds = topology.faults.kinds.named.iter().map(|kind| kind.name());
        assert_eq!(Vec::from_iter(kinds), expected);
        assert_eq!(topology.workload.unwrap().servers, ["b"]);
    };
    check(|it| it.machines = vec![MachineConfig::new("b")], &["kill"]);
    check(|it| it.image = ImageContents::default(), &["kill"]);
    check(
        |it| it.faults.kinds.push(FaultKind::Pause),
        &["kill", "pause"],
    );
}

#[test]
fn a_workload_without_a_released_level_is_refused() {
    let text = "machines.a = {}
        workload = { kind = 'append', client = 'etcd', consistency = 'repeatable-read' }";
    let plan = Plan::new(&parse(text), &Order::default());
    assert_eq!(plan.unwrap_err(), PlanError::NoWorkload);
}

#[test]
fn a_workload_without_a_released_kind_is_refused() {
    let plan = Plan::new(
        &parse(&KILL.replace("register", "counter")),
        &Order::default(),
    );
    assert_eq!(plan.unwrap_err(), PlanError::NoWorkload);
}

/// Runs a scenario, and returns the details of its events as a listener sees them.
async fn run(scenario: &Scenario, folder: &Path) -> (runner::Report, Vec<Details>) {
    let (sender, details) = mpsc::channel();
    let listener = move |Stamped { at_ms: _, event }: &Stamped| {
        let is_first = matches!(event, Event::RunStarted { .. });
        assert_eq!(Details::current().seed, is_first.then_some(1));
        sender.send(Details::current()).unwrap();
    };
    let copy = folder.join("copy.jsonl");
    let options = RunOptions {
        runs: folder.to_owned(),
        capture: false,
        command: Vec::new(),
        environment: EnvironmentOptions::default(),
        start: StartBy::Snapshot,
        seed: Some(Seed(1)),
        stay: Stay::Never,
        listeners: vec![
            Box::new(listener),
            report::json_lines(fs::File::create(&copy).unwrap()),
        ],
        lines: None,
    };
    let report = runner::run(scenario, options).await.unwrap();
    let events = fs::read_to_string(report.folder.join("events.jsonl")).unwrap();
    assert_eq!(fs::read_to_string(copy).unwrap(), events);
    (report, details.try_iter().collect())
}

/// Tests that need QEMU.
mod machines {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_kill_in_a_file_is_injected_on_its_servers() {
        let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let file = folder.path().join("topology.toml");
        fs::write(&file, KILL).unwrap();
        fs::write(folder.path().join("client.py"), CLIENT).unwrap();
        let topology = Topology::read(&file).unwrap();
        let scenario =
            mvm_workload::scenario("kill".to_owned(), topology, &Order::default()).unwrap();
        let (report, details) = run(&scenario, folder.path()).await;
        let faults = Vec::from_iter(details.into_iter().filter_map(|it| Some(it.begins?.fault)));
        assert!(
            faults
                .iter()
                .any(|fault| matches!(fault, Fault::Kill { .. })),
            "{report:?}"
        );
        assert!(
            faults.iter().all(|fault| fault.machines() == ["b"]),
            "{faults:?}"
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_named_fault_that_cannot_happen_does_not_pass() {
        let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let topology = parse(&KILL.replace("kill", "disk-full"));
        let scenario =
            mvm_workload::scenario("full".to_owned(), topology, &Order::default()).unwrap();
        let (report, _) = run(&scenario, folder.path()).await;
        assert_eq!(report.verdict, Verdict::Unknown);
        assert!(
            report
                .message
                .unwrap()
                .contains("could not inject the fault disk-full")
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_prepared_scenario_reaches_its_lab() {
        let scenario = Scenario {
            name: "prepared".into(),
            about: "".into(),
            topology: parse("machines.n = { count = 2, memory_mib = 128 }"),
            prepare: Some(Preparation {
                name: "started",
                run: |run| Box::pin(async { Ok(run.start_all().await?) }),
            }),
            run: Box::new(|run: &Run| {
                Box::pin(async move {
                    let (lab, node): (&Lab, &Arc<Node>) = (&run.lab, run.node("n2"));
                    assert!(Arc::ptr_eq(node, lab.nodes().last().unwrap()));
                    assert_eq!(node.member().number, 2);
                    assert_eq!(node.succeed("hostname").await?, "n2\n");
                    assert!(run.control.as_ref().unwrap().socket().exists());
                    Ok(lab.revert(lab.inject(NetworkFault::Halves).await?).await?)
                })
            }),
        };
        let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let (report, details) = run(&scenario, folder.path()).await;
        assert_eq!(report.verdict, Verdict::Passed, "{report:?}");
        let fault = details.iter().find_map(|it| it.begins.as_ref()).unwrap();
        assert!(details.iter().any(|it| it.ends == [fault.id]));
    }
}
