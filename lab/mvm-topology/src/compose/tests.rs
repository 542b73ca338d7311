//! Tests the conversion of compose files and the validation of container machines.

use super::*;
use crate::{Container, WorkloadSection, hosts};

fn read_with(text: &str, selection: &Selection) -> Result<Definition, String> {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(
        folder.path().join("compose.yaml"),
        format!("name: shop\n{text}"),
    )
    .unwrap();
    let read = Definition::read(folder.path(), selection);
    read.map_err(|error| {
        error
            .to_string()
            .replace(&format!("{}/", folder.path().display()), "")
    })
}

fn read(text: &str) -> Result<Definition, String> {
    read_with(text, &Selection::default())
}

#[test]
fn each_replica_is_a_machine_of_its_size() {
    let test = read(
        "x-mvm-ci: { cpus: 2 }
services:
  db.main: { image: a, mem_limit: 512m }
  9lives: { image: a, deploy: { replicas: 2 } }
  big: { image: a, mem_limit: 1g, x-mvm-ci: { memory_mib: 300, cpus: 3 } }",
    );
    let machines = test.unwrap().topology.machines;
    let sizes = Vec::from_iter(
        machines
            .iter()
            .map(|machine| (machine.name.as_str(), machine.memory_mib, machine.cpus)),
    );
    let usual = Container::default_memory_mib();
    assert_eq!(
        sizes,
        [
            ("db-main", 640, 2),
            ("service-9lives-1", usual, 2),
            ("service-9lives-2", usual, 2),
            ("big", 300, 3)
        ]
    );
}

fn containers(text: &str) -> impl Iterator<Item = Container> {
    let machines = read(text).unwrap().topology.machines.into_iter();
    machines.map(|machine| Container::clone(machine.container.as_ref().unwrap()))
}

#[test]
fn limits_reach_the_cgroup_unless_the_service_has_its_own_size() {
    let text = "services:
  a: { image: a, mem_limit: 64m, cpus: 0.29 }
  b: { image: a, mem_limit: 64m, cpus: 1, x-mvm-ci: { memory_mib: 300, cpus: 2 } }
  c: { image: a, mem_limit: 0, cpus: 0 }";
    let limits = containers(text).map(|it| (it.options.memory_bytes, it.options.cpu_quota_us));
    assert_eq!(
        Vec::from_iter(limits),
        [(Some(64 << 20), Some(29_000)), (None, None), (None, None)]
    );
}

#[test]
fn a_service_collects_absolute_paths() {
    let text = "services: { a: { image: a, x-mvm-ci: { collect: [/log] } } }";
    assert_eq!(read(text).unwrap().topology.machines[0].collect, ["/log"]);
    assert!(read(&text.replace("/log", "log")).is_err());
}

#[test]
fn default_host_names_are_valid_and_unique() {
    let text = "services:
  node_1: { image: a, container_name: node-1 }
  node_2: { image: a }
  node_3: { image: a, hostname: my_own }
  plain: { image: a, container_name: node-2 }";
    let names = containers(text).map(|container| container.hostname.unwrap_or_default());
    assert_eq!(Vec::from_iter(names), ["node-1", "node-2-0", "my_own", ""]);
}

#[test]
fn no_machine_has_the_address_of_the_gateway() {
    for (config, attachment, expected) in [
        ("", "", "192.168.1.254"),
        ("subnet: 10.9.0.0/24", "", "10.9.0.1"),
        ("subnet: 10.9.0.0/24", "ipv4_address: 10.9.0.1", "10.9.0.2"),
        ("subnet: 10.9.0.0/24, gateway: 10.9.0.2", "", "10.9.0.2"),
        ("subnet: 10.9.0.0/24, gateway: 10.8.0.7", "", "10.9.0.1"),
    ] {
        let text = format!(
            "services: {{ a: {{ image: a, networks: {{ back: {{ {attachment} }} }} }} }}
networks: {{ back: {{ ipam: {{ config: [{{ {config} }}] }} }} }}"
        );
        let gateway = containers(&text).next().unwrap().default_gateway;
        assert_eq!(gateway.unwrap().to_string(), expected, "{text}");
    }
}

#[test]
fn a_service_has_all_its_names_on_its_networks() {
    let test = read(
        "services:
  db: { image: a, hostname: pg, networks: { back: { aliases: [primary] } } }
  api: { image: a, networks: [back, front], links: ['db:old'] }
  web: { image: a, networks: [front] }
networks: { back: {}, front: {} }",
    );
    let members = test.unwrap().topology.members().unwrap();
    let find = |machine: &str, name: &str| {
        let mut lines = hosts(&members[machine], &members).into_iter();
        lines
            .find(|(_, known)| known == name)
            .map(|(address, _)| address)
    };
    let db = Some(members["db"].cards[0].ipv4.into());
    for name in ["db", "pg", "primary", "old", "shop-db-1", "db.shop_back"] {
        assert_eq!(find("api", name), db, "{name}");
    }
    assert_eq!((find("web", "primary"), find("web", "db")), (None, None));
    assert_ne!(find("web", "api"), find("db", "api"));
}

#[test]
fn services_are_selected_with_their_dependencies_or_left_out() {
    let text = "services:
  db: { image: a }
  api: { image: a, links: [db] }
  web: { image: a, depends_on: [api, logs] }
  logs: { image: a, volumes: ['/sys:/host'] }
  vpn: { image: a, network_mode: host }
  seed: { image: a, profiles: [tools], depends_on: [db] }
  shell: { image: a, profiles: [tools] }";
    for (services, without, expected) in [
        ("", "", "add --without vpn"),
        ("web", "", "add --without logs"),
        ("api", "", "[db api]"),
        ("seed", "", "[db seed]"),
        ("", "logs vpn", "[db api web]"),
        ("web", "api logs", "[web]"),
        ("api", "db", "starts without its dependency \"db\""),
        ("", "log", "Did you mean `logs`?"),
        ("db", "db", "both selected and left out"),
        ("", "db api web logs vpn", "all services are left out"),
    ] {
        let [services, without] =
            [services, without].map(|names| names.split_whitespace().map(str::to_owned).collect());
        let selection = Selection {
            services,
            without,
            ..Selection::default()
        };
        let (Ok(found) | Err(found)) = read_with(text, &selection).map(|test| {
            let names = test
                .topology
                .machines
                .into_iter()
                .map(|machine| machine.name);
            format!(
                "[{}] {}",
                Vec::from_iter(names).join(" "),
                test.warnings.concat()
            )
        });
        assert!(found.contains(expected), "{found}");
    }
}

#[test]
fn flags_give_a_workload_whose_servers_are_services() {
    let text = "services:
  etcd: { image: a, scale: 2, depends_on: { init: { condition: service_completed_successfully } } }
  init: { image: a }
  proxy: { image: a }";
    let servers = |named: &[&str]| {
        let selection = Selection {
            kind: WorkloadSection::kind_named("register"),
            client: Some("etcd".to_owned()),
            servers: named.iter().map(ToString::to_string).collect(),
            ..Selection::default()
        };
        let test = read_with(text, &selection)?;
        let workload = test.topology.workload.as_ref().unwrap();
        assert_eq!(workload.client().unwrap().port, 2379);
        let servers = test
            .topology
            .machines
            .into_iter()
            .filter(|machine| workload.is_server(machine));
        Ok::<_, String>(Vec::from_iter(servers.map(|machine| machine.name)).join(" "))
    };
    assert_eq!(servers(&[]).unwrap(), "etcd-1 etcd-2 proxy");
    assert_eq!(servers(&["etcd"]).unwrap(), "etcd-1 etcd-2");
    assert!(
        servers(&["etc"])
            .unwrap_err()
            .contains("could not find the server \"etc\"")
    );
}

#[test]
fn what_machines_cannot_do_is_refused_with_its_line() {
    for (text, expected) in [
        (
            "services:\n  a:\n    image: a\n    network_mode: host",
            "compose.yaml:5: ",
        ),
        (
            "services:\n  a: { image: a, volumes: ['/proc:/host'] }",
            "compose.yaml:3: could not mount \"/proc\"",
        ),
        (
            "services:\n  a: { image: a, x-mvm-ci: { memory_mb: 1 } }",
            "did you mean \"memory_mib\"",
        ),
        (
            "services:\n  a: { image: a, x-mvm-ci: { memory_mib: 1 } }",
            "compose.yaml:3: machine a has 1 MiB",
        ),
        (
            "services:\n  a: { image: a, scale: 4000000 }",
            "they must have 1 to 250",
        ),
        ("services:\n  a: { image: 'A B' }", "cannot have the image"),
        (
            "services:\n  a: { image: a, networks: { default: { ipv4_address: 10.0.0.2 } } }",
            "needs a network with a subnet",
        ),
    ] {
        let error = read(text).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn shared_files_are_served_unless_their_other_users_have_finished() {
    let test = read(
        "services:
  init: { image: a, volumes: ['certs:/certs', 'both:/both', './data:/data'] }
  a:
    image: a
    volumes: ['certs:/certs:ro', 'both:/both', './data/a:/data', './logs:/logs', 'own:/own', 'run:/run']
    depends_on: { init: { condition: service_completed_successfully } }
  b:
    image: a
    volumes: ['certs:/certs:ro', 'both:/both:ro', './data/b:/data', './compose.yaml:/file:ro']
    depends_on: [a]
  early: { image: a, volumes: ['certs:/certs:ro', './logs/a:/logs:ro', './compose.yaml:/file:ro', 'run:/run'] }
volumes: { certs: {}, both: {}, own: {}, run: { driver_opts: { type: tmpfs, device: tmpfs } } }",
    )
    .unwrap();
    let lines = test.topology.machines.into_iter().map(|machine| {
        let mounts = machine.container.unwrap().shared_mounts.into_iter();
        mvm_text::listed(mounts.map(|(target, shared)| {
            let way = if shared.is_copy { "copies" } else { "is" };
            format!("{target} {way} {}", shared.path)
        }))
    });
    assert_eq!(
        Vec::from_iter(lines),
        [
            "/both is 12, /certs is 11, /data is 13",
            "/both is 12, /certs copies 11, /data copies 13/a, /logs is 3, /run is 10",
            "/both is 12, /certs copies 11, /data copies 13/b",
            "/certs is 11, /logs is 3/a, /run is 10",
        ]
    );
    assert_eq!(test.warnings, [""; 0]);
}

#[test]
fn a_topology_file_refuses_what_no_container_can_have() {
    for (table, expected) in [
        ("image = 'debain'", "did you mean \"debian\""),
        (
            "container.init = true",
            "t.toml:2: machines.a.container: this key needs a container image",
        ),
        (
            "image = 'x:1'\npackages = ['curl']",
            "a container has only what its image has",
        ),
        (
            "image = 'x:1'\ncontainer.depends_on.a = 'healthy'",
            "the dependencies form a cycle",
        ),
        (
            "image = 'x:1'\ncontainer.ulimits.nofiles = 1",
            "did you mean \"nofile\"",
        ),
        ("data_disk_mib = 1", "t.toml:2: machines.a.data_disk_mib"),
    ] {
        let error = Topology::parse(&format!("[machines.a]\n{table}"), Path::new("t.toml"))
            .unwrap_err()
            .to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn the_extension_names_services_as_roles() {
    let test = read(
        "x-mvm-ci:
  workload: { kind: set, client: mysql, database: 3, exits: { db.main: expected } }
  faults: { machines: [db.main], only: { db.main: [kill] }, failover: 3m }
services:
  db.main: { image: a, deploy: { replicas: 2 } }",
    );
    let topology = test.unwrap().topology;
    let (machine, workload) = (&topology.machines[1], topology.workload.unwrap());
    assert_eq!(
        (
            workload.client().unwrap().port,
            workload.client().unwrap().database.as_deref()
        ),
        (3306, Some("3"))
    );
    assert!(topology.faults.hits(machine, &workload));
    assert_eq!(
        workload.exits.policy(machine, Container::SERVICE),
        crate::ExitPolicy::Expected
    );
}

#[test]
fn only_the_machines_platform_is_accepted() {
    for name in ["amd64", "arm64"] {
        let test = read(&format!(
            "services: {{ a: {{ image: a, platform: linux/{name} }} }}"
        ));
        assert_eq!(test.is_ok(), name == arch::GUEST.debian);
    }
}

#[test]
fn a_refusal_names_unset_variables() {
    let refused = read("services: { db: { image: 'db:${MVM_CI_UNSET}' } }").err();
    assert!(refused.unwrap().contains("MVM_CI_UNSET is not set"));
}

#[test]
fn an_upgrade_replaces_the_image_and_variables_of_each_replica() {
    let test = read(
        "services:
  db:
    image: db:1
    scale: 2
    environment: { MODE: old }
    x-mvm-ci: { upgrades: [{ version: two, image: 'db:2', environment: { MODE: new } }] }",
    );
    let members = test.unwrap().topology.members().unwrap();
    let new = &members["db-2"].upgrades[0];
    assert!(
        new.image
            .container
            .as_ref()
            .unwrap()
            .image
            .ends_with("db:2")
    );
    assert_eq!(new.config.provision.environment["MODE"], "new");
    assert!(
        !new.config
            .container
            .as_ref()
            .unwrap()
            .environment
            .contains_key("MODE")
    );
}

#[test]
fn a_label_exempts_a_service_unless_the_key_replaces_it() {
    let text = "x-mvm-ci: { faults: { exempt: { c: [] } } }
services:
  a: { image: a, scale: 2, labels: { com.antithesis.exclude_from_faults: 'kill, network,' } }
  b: { image: a, labels: [x, com.antithesis.exclude_from_faults=stop], x-mvm-ci: { once: true } }
  c: { extends: b }";
    let Topology {
        machines, faults, ..
    } = read(text).unwrap().topology;
    let classes = |machine| listed(faults.exemptions(machine).iter().map(|it| it.name()));
    assert_eq!(
        Vec::from_iter(machines.iter().map(classes)),
        ["network, kill", "network, kill", "stop", "none"]
    );
    for (right, wrong) in [("_faults", "_fault"), ("_from_", "-from-"), ("com.", "")] {
        let error = read(&text.replace(right, wrong)).unwrap_err();
        assert!(error.contains("did you mean \"com.antithesis."), "{error}");
    }
    read(&text.replace("antithesis", "example")).unwrap();
    read(&text.replace("exclude_from_faults", "role")).unwrap();
    let error = read(&text.replace("kill", "kil")).unwrap_err();
    assert!(
        error.contains(":4: ") && error.contains("\"kil\" is not"),
        "{error}"
    );
}
