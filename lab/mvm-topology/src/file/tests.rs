//! Tests valid topology files, and the error messages for invalid ones.

use serde_json::Value;

use super::{
    super::{ImageKind, MachineConfig},
    *,
};

const PATH: &str = "topology.toml";
const PAGE: &str = include_str!("../../../../docs/topology.md");

#[track_caller]
fn check_refused(text: &str, expected: &str) {
    let error = Topology::parse(text, Path::new(PATH)).unwrap_err();
    assert_eq!(error.to_string(), expected);
}

/// Loads the TOML examples in a part of the page.
fn examples(text: &str) -> Vec<Topology> {
    // Use the page's folder, because an example copies a file from there.
    let place = Path::new("../../docs").join(PATH);
    let blocks = text.split("```toml\n").skip(1);
    blocks
        .map(|rest| rest.split("```").next().unwrap())
        .map(|toml| Topology::parse(toml, &place).unwrap_or_else(|error| panic!("{error}\n{toml}")))
        .collect()
}

/// Loads the first example after a heading of the page.
fn example(heading: &str) -> Topology {
    let (_, rest) = PAGE.split_once(&format!("# {heading}\n")).unwrap();
    examples(rest).remove(0)
}

#[test]
fn every_example_of_the_page_loads() {
    let smallest = examples(PAGE).remove(0);
    let usual = Topology::new(["node1", "node2"].map(MachineConfig::new).into());
    assert_eq!(format!("{smallest:?}"), format!("{usual:?}"));
    assert_eq!(example("Top level").boot_timeout, Duration::from_secs(300));
    assert_eq!(example("Script").script.timeout, Duration::from_secs(600));
    assert_eq!(example("Workload").faults.every, Duration::from_secs(10));
    assert!(example("Image").image.firewall);
    let peers = &example("Groups").machines[1].provision.environment["PEERS"];
    assert_eq!(peers, "192.168.1.1:7000,192.168.1.3:7000");
    assert_eq!(example("Services").machines[0].services[0].name, "web");
}

#[test]
fn the_example_of_machines_has_its_addresses() {
    let members = example("Machines").members().unwrap();
    let addresses = |name: &str| -> Vec<String> {
        let cards = members[name].cards.iter();
        cards.map(|card| card.ipv4.to_string()).collect()
    };
    assert_eq!(addresses("client"), ["192.168.1.77"]);
    assert_eq!(addresses("router"), ["192.168.1.2", "192.168.2.2"]);
    assert_eq!(addresses("server"), ["192.168.2.3"]);
    let routes = &members["client"].config.routes["eth1"];
    assert_eq!(routes[0].to_string(), "192.168.2.0/24 via 192.168.1.2");
    assert!(members["router"].config.gateway);
    assert_eq!(members["server"].config.cpus, 2);
}

#[test]
fn the_example_of_files_and_units_provisions_its_machine() {
    let mut topology = example("Files, units, users and routes");
    // A Debian machine takes the firewall of a minimal image, but not its packages.
    topology.image = example("Image").image;
    let members = topology.members().unwrap();
    let web = &members["web"];
    assert_eq!(web.image.kind, ImageKind::Debian);
    assert_eq!(
        web.image.packages,
        ["iproute2", "iptables", "nftables", "nginx"]
    );
    let provision = &web.config.provision;
    let file = &provision.files["/etc/nginx/conf.d/a.conf"];
    assert_eq!(file.mode, 0o600);
    assert_eq!(
        provision.units["b.service"],
        "[Service]\nExecStart=/bin/sleep 1000\nRestart=always\n[Unit]\nAfter=a.service\nWants=a.service\n"
    );
    let owner = &web.config.owners["/etc/nginx/conf.d/a.conf"];
    assert_eq!(owner.to_string(), "alice:alice");
    assert_eq!(web.config.disabled_units, ["nginx"]);
}

#[test]
fn the_example_of_segments_has_its_regions() {
    let topology = example("Segments and links");
    let LinkPlan::Regions(regions) = &topology.segments[&1].links else {
        panic!("{:?}", topology.segments);
    };
    let names: Vec<&str> = regions
        .regions
        .iter()
        .map(|region| region.name.as_str())
        .collect();
    assert_eq!(names, ["asia", "europe"]);
    let trip = Duration::from_millis(230);
    assert_eq!(
        regions.round_trips,
        [[Duration::ZERO, trip], [trip, Duration::ZERO]]
    );
    assert_eq!(topology.segments[&2].mtu.bytes(), 9000);
}

/// Returns the keys below a part of the schema, as paths such as `machines.*.cpus`.
fn schema_keys(root: &Value, part: &Value, prefix: &str) -> BTreeSet<String> {
    let mut keys = BTreeSet::new();
    if !part.is_object() {
        return keys;
    }
    for (name, property) in part["properties"].as_object().into_iter().flatten() {
        keys.insert(format!("{prefix}{name}"));
        keys.extend(schema_keys(root, property, &format!("{prefix}{name}.")));
    }
    let named = &part["additionalProperties"];
    keys.extend(schema_keys(root, named, &format!("{prefix}*.")));
    keys.extend(schema_keys(root, &part["items"], prefix));
    for choice in ["allOf", "anyOf", "oneOf"] {
        for variant in part[choice].as_array().into_iter().flatten() {
            keys.extend(schema_keys(root, variant, prefix));
        }
    }
    if let Some(reference) = part["$ref"].as_str() {
        let target = root.pointer(reference.trim_start_matches('#')).unwrap();
        keys.extend(schema_keys(root, target, prefix));
    }
    keys
}

/// The keys in the page's tables, as paths. A table's first cell names its section, with
/// placeholders in capitals.
fn page_keys() -> BTreeSet<String> {
    let mut keys = BTreeSet::new();
    for table in PAGE.split("\n| key ").skip(1) {
        let mut lines = table.lines().take_while(|line| !line.is_empty());
        let section = lines.next().unwrap().split(['[', ']']).nth(1);
        let mut prefix = String::new();
        for name in section.into_iter().flat_map(|section| section.split('.')) {
            let is_placeholder = name.chars().all(|letter| letter.is_ascii_uppercase());
            prefix.push_str(if is_placeholder { "*" } else { name });
            prefix.push('.');
        }
        for row in lines.skip(1) {
            let key = row.split('`').nth(1).unwrap();
            assert!(keys.insert(format!("{prefix}{key}")), "twice: {row}");
        }
    }
    keys
}

#[test]
fn the_tables_of_the_page_have_the_keys_of_the_schema() {
    let schema = serde_json::to_value(file_schema()).unwrap();
    let (mut known, listed) = (schema_keys(&schema, &schema, ""), page_keys());
    // The inner keys of an upgrade are described once, for the machine.
    known.retain(|key| listed.contains(key) || !listed.contains(&key.replace(".upgrades.", ".")));
    // docs/verdicts.md lists the codes.
    known.retain(|key| !key.starts_with("verdict.allow.") && !key.starts_with("verdict.deny."));
    let missing: Vec<&String> = known.difference(&listed).collect();
    let unknown: Vec<&String> = listed.difference(&known).collect();
    assert!(
        missing.is_empty() && unknown.is_empty(),
        "docs/topology.md lacks {missing:?}, and has the unknown keys {unknown:?}"
    );
}

#[test]
fn the_schema_is_the_one_that_editors_are_given() {
    let schema = serde_json::to_string_pretty(&file_schema()).unwrap();
    expect_test::expect_file!["../../../../docs/topology.schema.json"]
        .assert_eq(&format!("{schema}\n"));
}

#[test]
fn mistakes_with_the_public_network_are_refused() {
    check_refused(
        "[machines.a]\ngateway = true\nnetwork = \"public\"\n",
        "topology.toml:3: machines.a.network: machine a cannot have the network \"public\": it also has `gateway = true`, \
         which reaches every address; remove one of the two",
    );
    check_refused(
        "[machines.a]\nnetwork_allow = [\"10.0.0.1\"]\n",
        "topology.toml:2: machines.a.network_allow: this key needs network = \"public\"",
    );
    check_refused(
        "[machines.a]\nnetwork = \"public\"\nnetwork_allow = [\"10.0.0.1:0\"]\n",
        "topology.toml:3: machines.a.network_allow[0]: could not allow \"10.0.0.1:0\": port 0 is out of range (1 to 65535)",
    );
}

#[test]
fn a_slip_is_found_at_its_line_and_key() {
    check_refused(
        "[machines.node1]\nmemory_mb = 1\n",
        "topology.toml:2: machines.node1.memory_mb: unknown field `memory_mb`, expected one of \
         `count`, `memory_mib`, `cpus`, `segments`, `addresses`, `routes`, `gateway`, `network`, `network_allow`, `data_disk`, `data_disk_mib`, `disks_mib`, `image`, `container`, `packages`, `services`, `files`, `units`, \
         `disabled_units`, `users`, `environment`, `aliases`, `first_start`, `collect`, `version`, `upgrades`, `templates`; did you mean \"memory_mib\"?",
    );
    check_refused(
        "[machines.node1]\n[segments.1]\nlinks = \"rong\"\n",
        "topology.toml:3: segments.1.links: unknown variant `rong`, expected one of \
         `full-mesh`, `ring`, `line`, `star`, `regions`; did you mean \"ring\"?",
    );
    check_refused(
        "[machines.node1]\nzzz = 1\n",
        "topology.toml:2: machines.node1.zzz: unknown field `zzz`, expected one of \
         `count`, `memory_mib`, `cpus`, `segments`, `addresses`, `routes`, `gateway`, `network`, `network_allow`, `data_disk`, `data_disk_mib`, `disks_mib`, `image`, `container`, `packages`, `services`, `files`, `units`, \
         `disabled_units`, `users`, `environment`, `aliases`, `first_start`, `collect`, `version`, `upgrades`, `templates`",
    );
    check_refused(
        "[machines.node1]\nmemory_mib = \"256\"\n",
        "topology.toml:2: machines.node1.memory_mib: invalid type: string \"256\", expected u32",
    );
    check_refused(
        "[machines.node1]\nsegments = [1, 300]\n",
        "topology.toml:2: machines.node1.segments[1]: invalid value: integer `300`, expected u8",
    );
    check_refused(
        "[machines.node1]\n[segments.one]\n",
        "topology.toml:2: segments.one: \"one\" is not the number of a segment: it must be 1 to 254",
    );
    check_refused("", "topology.toml:1: missing field `machines`");
}

#[test]
fn changes_are_kept_only_where_the_machine_has_a_disk() {
    let text = |machine: &str, path: &str| {
        format!("[machines.a]\n{machine}\nfiles.'{path}' = {{ text = '', keep_changes = true }}\n")
    };
    for (machine, path, is_kept) in [
        ("data_disk = true", "/data/a", true),
        ("data_disk = true", "/database/a", false),
        ("data_disk = true", "/etc/a", false),
        ("image = 'debian'", "/etc/a", true),
        ("image = 'debian'", "/usr/local/etc/a", true),
        ("image = 'debian'", "/usr/share/a", false),
        ("image = 'debian'", "/var/run/a", false),
    ] {
        let parsed = Topology::parse(&text(machine, path), Path::new(PATH));
        assert_eq!(parsed.is_ok(), is_kept, "{machine}: {path}");
    }
    check_refused(
        &text("", "/data/a"),
        "topology.toml:3: machines.a.files./data/a: machine a cannot have keep_changes for the file \"/data/a\": a minimal machine keeps only \
         /data, with data_disk = true; put the file there, or set image = \"debian\"",
    );
}

#[test]
fn times_and_regions_are_checked() {
    check_refused(
        "boot_timeout = \"soon\"\n[machines.node1]\n",
        "topology.toml:1: boot_timeout: \"soon\" is not a duration such as 30ms, 1m 30s or 7d",
    );
    check_refused(
        "boot_timeout = \"-1s\"\n[machines.node1]\n",
        "topology.toml:1: boot_timeout: the duration \"-1s\" is negative",
    );
    check_refused(
        "[machines.n1]\n[segments.1]\nmtu = 68\n",
        "topology.toml:3: segments.1.mtu: could not set the MTU of a network interface to 68 bytes: it must be \
         1280 to 65535",
    );
    let regions = |trips: &str| {
        format!(
            "[machines.n1]\n[segments.1.links.regions]\nmachines = {{ a = [\"n1\"] }}\nround_trips = [{trips}]\n"
        )
    };
    check_refused(
        &regions("{ between = [\"a\", \"b\"], time = \"1ms\" }"),
        "topology.toml:2: segments.1.links.regions: there is no region \"b\", there are a",
    );
    let twice = "{ between = [\"a\", \"a\"], time = \"1ms\" }, { between = [\"a\", \"a\"], time = \"2ms\" }";
    check_refused(
        &regions(twice),
        "topology.toml:2: segments.1.links.regions: the round trip between a and a is given twice",
    );
}

#[test]
fn what_makes_no_topology_is_found_at_its_line_and_key() {
    check_refused(
        "[machines.node1]\n[machines.\"node.2\"]\n",
        "topology.toml:2: machines.node.2: \"node.2\" is not a host name (1 to 63 letters, digits, - and _, a letter first, no - \
         or _ last); did you mean \"node-2\"?",
    );
    check_refused(
        "[machines.node1]\n[machines.Node1]\n",
        "topology.toml:1: machines.node1: machines Node1 and node1 have the same name: host names ignore case",
    );
    check_refused(
        "[machines.node1]\nsegments = [1]\ncpus = 99\n",
        "topology.toml:3: machines.node1.cpus: machine node1 has 99 CPUs; it must have 1 to 16",
    );
    check_refused(
        "[machines.node1]\nsegments = [\n  1,\n  0,\n]\n",
        "topology.toml:4: machines.node1.segments[1]: there is no segment 0; the number must be 1 to 254",
    );
    check_refused(
        "machines.node1 = { segments = [2, 1, 2] }\n",
        "topology.toml:1: machines.node1.segments[2]: machine node1 is on segment 2 twice",
    );
    check_refused(
        "[machines.node1]\ndisks_mib = [512, 0]\n",
        "topology.toml:2: machines.node1.disks_mib[1]: machine node1 has a disk of 0 MiB; the size must be 1 to 1048576 MiB",
    );
    check_refused(
        "[machines.node1.units]\n\"a.service\" = \"\"\n",
        "topology.toml:1: machines.node1.units: machine node1 defines systemd units, but its image has no \
         systemd; set image = \"debian\"",
    );
    check_refused(
        "machines = {}\n",
        "topology.toml:1: machines: the topology has 0 machines; it must have 1 to 250",
    );
    check_refused(
        "[machines.node1]\n[segments.2]\n",
        "topology.toml:2: segments.2: segment 2 is configured, but no machine is on it",
    );
    check_refused(
        "[machines.node1]\n[segments.1]\nlinks = { star = { centre = \"node\" } }\n",
        "topology.toml:3: segments.1.links: could not link the machines of segment 1: there is no machine \"node\", \
         there are node1; did you mean \"node1\"?",
    );
}

#[test]
fn values_of_another_shape_are_told_what_is_expected() {
    let machine = |settings: &str| format!("[machines.node1]\n{settings}\n");
    let place = "topology.toml:2: machines.node1";
    let unit = "a unit is a string, or sections of settings such as { Service = { ExecStart = \"/bin/a\" } }, each set to a \
                string, an integer, a boolean or a list of strings";
    for settings in [
        "ExecStart = \"/bin/a\"",
        "Service = { Nice = 1.5 }",
        "Service = { Environment = { A = \"b\" } }",
    ] {
        check_refused(
            &machine(&format!("units.\"web.service\" = {{ {settings} }}")),
            &format!("{place}.units.web.service: {unit}"),
        );
    }
    check_refused(
        &machine("files.\"/etc/a\" = \"text\""),
        &format!(
            "{place}.files./etc/a: invalid type: string \"text\", expected a table such as {{ text = \"CONTENT\" }} or \
             {{ host = \"FILE\" }}"
        ),
    );
    check_refused(
        &machine("files.\"/etc/a\" = { text = \"\", mode = 0644 }"),
        "topology.toml:2: unexpected leading zero; did you mean \"0644\"?",
    );
    check_refused(
        &machine("files.\"/etc/a\" = { text = \"\", owner = \"a:b:c\" }"),
        &format!(
            "{place}.files./etc/a.owner: \"a:b:c\" is not a file owner such as \"munge\" or \"munge:munge\""
        ),
    );
    check_refused(
        "[machines.node1]\n[segments.1]\nlinks = { star = \"a\" }\n",
        "topology.toml:3: segments.1.links.star: invalid type: string \"a\", expected a word such as \"ring\", or \
         { star = { centre = \"MACHINE\" } }",
    );
    check_refused(
        "image = \"debian\"\n[machines.node1]\n",
        "topology.toml:1: image: invalid type: string \"debian\", expected a table such as { kind = \"debian\" }",
    );
}

#[test]
fn services_are_checked() {
    let check = |image: &str, name: &str, command: &str, key: &str, expected: &str| {
        check_refused(
            &format!(
                "[machines.node1]\nimage = \"{image}\"\n[machines.node1.services.\"{name}\"]\ncommand = {command}\n"
            ),
            &format!("topology.toml:{key}: {expected}"),
        );
    };
    for command in ["[]", "[\"\"]"] {
        check(
            "minimal",
            "web",
            command,
            "4: machines.node1.services.web.command",
            "service \"web\" of machine node1 has no program to run",
        );
    }
    let rule = "a name must have 1 to 64 letters, digits, ., _, @ and -, without .service";
    for (name, meant) in [
        ("web.service", "; did you mean \"web\"?"),
        ("a/b", ""),
        ("", ""),
    ] {
        check(
            "minimal",
            name,
            "[\"true\"]",
            &format!("3: machines.node1.services.{name}"),
            &format!("machine node1 cannot have the service {name:?}: {rule}{meant}"),
        );
    }
    check(
        "debian",
        "journal",
        "[\"true\"]",
        "3: machines.node1.services.journal",
        "machine node1 cannot have the service \"journal\": with systemd, this name is reserved for the journal",
    );
}

#[test]
fn addresses_are_checked() {
    let with_addresses =
        |name: &str, addresses: &str| format!("[machines.{name}]\naddresses = {{ {addresses} }}\n");
    check_refused(
        &with_addresses("node1", "eth1 = [\"fd00::1/64\", \"192.168.1.1\"]"),
        "topology.toml:2: machines.node1.addresses.eth1[1]: \"192.168.1.1\" is not an address with a prefix length, such as \
         \"192.168.1.1/24\" or \"fd00::1/64\"",
    );
    check_refused(
        &with_addresses("node1", "eth1 = [\"192.168.1.255/24\"]"),
        "topology.toml:2: machines.node1.addresses.eth1[0]: no machine can be given 192.168.1.255: it is the broadcast \
         address of its network",
    );
    check_refused(
        &with_addresses("node1", "eth2 = [\"192.168.1.1/24\"]"),
        "topology.toml:2: machines.node1.addresses.eth2: machine node1 has no network interface \"eth2\"; it has eth1",
    );
    let [one, two] = ["a", "b"].map(|name| with_addresses(name, "eth1 = [\"10.0.0.1/24\"]"));
    check_refused(
        &format!("{one}{two}"),
        "topology.toml:4: machines.b.addresses.eth1[0]: machine b cannot have the address 10.0.0.1: machine a has it",
    );
    // In either order, the error points to the explicitly configured address.
    for (name, number) in [("a", 2), ("c", 1)] {
        check_refused(
            &format!(
                "[machines.b]\n{}",
                with_addresses(name, &format!("eth1 = [\"192.168.1.{number}/24\"]"))
            ),
            &format!(
                "topology.toml:3: machines.{name}.addresses.eth1[0]: machine {name} cannot have the address 192.168.1.{number}: \
                 machine b has it as its default address"
            ),
        );
    }
}

#[test]
fn routes_are_checked() {
    let check = |routes: &str, expected: &str| {
        check_refused(
            &format!("[machines.node1]\nroutes = {{ {routes} }}\n"),
            &format!("topology.toml:2: machines.node1.routes.{expected}"),
        );
    };
    check(
        "eth1 = [\"default via 192.168.1.2\", \"10.1.0.0/8 via 192.168.1.2\"]",
        "eth1[1]: \"10.1.0.0/8 via 192.168.1.2\" is not a route: 10.1.0.0/8 is an address in the network 10.0.0.0/8",
    );
    check(
        "eth2 = [\"default via 192.168.1.2\"]",
        "eth2: machine node1 has no network interface \"eth2\"; it has eth1",
    );
}

#[test]
fn disabled_units_are_checked() {
    let check = |image: &str, unit: &str, expected: &str| {
        check_refused(
            &format!("[machines.node1]\nimage = \"{image}\"\ndisabled_units = [\"{unit}\"]\n"),
            &format!(
                "topology.toml:3: machines.node1.disabled_units[0]: machine node1 cannot have the disabled unit {unit:?}: \
                 {expected}"
            ),
        );
    };
    check(
        "minimal",
        "nginx",
        "its image has no systemd; set image = \"debian\"",
    );
    check(
        "debian",
        "nginx.srevice",
        "a unit has a name like web.service; did you mean \"nginx.service\"?",
    );
}

#[test]
fn bad_names_are_found_where_they_are_with_addresses() {
    let rule = "a Debian package has a name of a-z, 0-9, +, - and .";
    let machine = "[machines.node1]\nimage = \"debian\"\npackages = [\"jq\"";
    check_refused(
        &format!("{machine}, \"Nginx\"]\n"),
        &format!(
            "topology.toml:3: machines.node1.packages[1]: machine node1 cannot have the package \"Nginx\": {rule}; \
             did you mean \"nginx\"?"
        ),
    );
    check_refused(
        &format!("[image]\nkind = \"debian\"\npackages = [\"a b\"]\n{machine}]\n"),
        &format!(
            "topology.toml:3: image.packages[0]: machine node1 cannot have the package \"a b\": {rule}"
        ),
    );
    check_refused(
        &format!("image.suite = \"Trixie\"\n{machine}]\n"),
        "topology.toml:1: image.suite: machine node1 cannot have the suite \"Trixie\": a Debian suite has a name like \
         bookworm; did you mean \"trixie\"?",
    );
    check_refused(
        &format!("{machine}]\n[machines.node1.units]\n\"web.srevice\" = \"\"\n"),
        "topology.toml:5: machines.node1.units.web.srevice: machine node1 cannot have the unit \"web.srevice\": a unit has \
         a name like web.service; did you mean \"web.service\"?",
    );
}

#[test]
fn files_of_the_host_are_looked_for_before_machines_boot() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("server.conf"), "").unwrap();
    std::fs::create_dir(folder.path().join("folder")).unwrap();
    let parse = |host: &str| {
        let text = format!(
            "[machines.node1.files]\n\"/etc/a\" = {{ text = \"\" }}\n\"/etc/b\" = {{ host = \"{host}\" }}\n"
        );
        let parsed = Topology::parse(&text, &folder.path().join(PATH));
        parsed.map_err(|error| {
            let message = error.to_string();
            message.replace(&format!("{}/", folder.path().display()), "")
        })
    };
    let program = |path: &str| {
        let text = format!("image.programs = [\"sh\", \"{path}\"]\n[machines.node1]\n");
        Topology::parse(&text, &folder.path().join(PATH))
    };
    let found = program("./server.conf").unwrap().image.renamed_programs;
    assert_eq!(found[0].1, "/usr/local/bin/server.conf");
    let missing = program("folder/serve").unwrap_err().to_string();
    assert!(
        missing.contains(":1: image.programs[1]: could not read the host's file"),
        "{missing}"
    );
    parse("server.conf").unwrap();
    parse("/etc/passwd").unwrap();
    let place = "topology.toml:3: machines.node1.files./etc/b.host: could not read the host's file";
    assert_eq!(
        parse("sever.conf").unwrap_err(),
        format!(
            "{place} \"sever.conf\": No such file or directory (os error 2); did you mean \"server.conf\"?"
        )
    );
    assert_eq!(
        parse("folder").unwrap_err(),
        format!("{place} \"folder\": is a directory")
    );
}

#[test]
fn what_is_no_toml_or_no_file_is_refused() {
    check_refused(
        "[machines.node1\n",
        "topology.toml:1: unclosed table, expected `]`",
    );
    let error = Topology::read(Path::new("/nowhere/topology.toml")).unwrap_err();
    assert!(matches!(error, FileError::Read { .. }), "{error}");
}

#[test]
fn a_guest_file_never_changes_the_settings_of_its_machine() {
    let text = r#"
        [machines.a]
        segments = [1, 2]
        packages = ['{"image": "redis"}']
        files."/.mvm/machine.json".text = '{"data_disk_mib": 0}'
        files."/etc/mvm-ci/nat.nft".text = ""
    "#;
    let topology = Topology::parse(text, Path::new(PATH)).unwrap();
    let member = &topology.members().unwrap()["a"];
    assert_eq!(member.config.provision.files.len(), 2);
    assert_eq!(member.data_disk_bytes(), None);
    assert_eq!(member.image.container, None);
    assert!(!member.config.is_nat_router());
}
