//! The values of one file: scalars, variables, commands and the keys of a service.

use std::time::Duration;

use mvm_compose::{Condition, MountKind, Restart};

use crate::{SERVICE, environment, map, project, service, with_keys};

#[test]
fn scalars_and_variables_become_the_strings_of_compose() {
    for (yaml, expected) in [
        ("010", "8"),
        ("08", "8"),
        ("1.50", "1.5"),
        ("1e6", "1e+06"),
        ("0x1F", "31"),
        ("1_000", "1000"),
        ("yes", "yes"),
        ("True", "true"),
        ("'010'", "010"),
        ("!!str 010", "010"),
        ("22:22", "22:22"),
        ("+inf", "+inf"),
        ("$SET $$SET ${SET}x", "v $SET vx"),
        ("$ $1 é$", "$ $1 é$"),
        ("${U:-${V:-${SET}}}", "v"),
        ("${EMPTY:-d}/${EMPTY-d}", "d/"),
        ("${SET:+a}${EMPTY:+b}${EMPTY+c}${U+d}", "ac"),
        ("${U:-{\"a\":1}}}", "{\"a\":1}}"),
        ("${SET:-${U:?no}}${EMPTY?no}", "v"),
    ] {
        assert_eq!(
            environment(&service(&format!("environment:\n  A: {yaml}"))),
            [format!("A={expected}")],
            "{yaml}"
        );
    }
    assert_eq!(
        environment(&service("environment: [SET, U, A=b=c, B=]")),
        ["A=b=c", "B=", "SET=v", "U"]
    );
}

#[test]
fn commands_are_split_without_a_shell() {
    for (command, expected) in [
        (
            r#"a "b c" 'd\n' e\ f "" g"h" \n"#,
            &["a", "b c", "d\\n", "e f", "", "gh", "\n"][..],
        ),
        ("a $$(b; c) `d e`", &["a", "$(b; c)", "`d e`"]),
        ("a && b", &["a"]),
        ("a 2>&1", &["a"]),
        ("a 2x>f", &["a", "2x"]),
    ] {
        assert_eq!(
            service(&format!("command: |-\n  {command}"))
                .command
                .unwrap(),
            expected,
            "{command}"
        );
    }
    assert_eq!(service("entrypoint: ''").entrypoint, Some(Vec::new()));
}

#[test]
fn likely_mistakes_are_warnings() {
    let warnings = project(&with_keys(
        "command: a | b\nuser: $U\npids_limit: 5\nprivileged: true\ndevices: []\nx-other: 1",
    ))
    .unwrap()
    .warnings;
    assert_eq!(
        Vec::from_iter(
            warnings
                .iter()
                .map(|warning| (warning.place.line, warning.text.as_str()))
        ),
        [
            (
                4,
                "`command` ends at the unquoted `|`, as in Compose, because no shell runs it"
            ),
            (5, "the variable U is not set and becomes an empty string"),
            (6, "`pids_limit` is not applied"),
        ]
    );
}

#[test]
fn yaml_that_only_compose_accepts_keeps_its_values_and_lines() {
    for command in [
        "[\n    \"x\",\n  y\n]",
        "[x,\n    y]",
        "[\n\t\"x\",\n\t\"y\"]",
        "\"x\n  y\n\"",
        "'x\n    y'",
        "\"x\n\ty\"",
        "[x, y]# z",
    ] {
        let text = format!("{SERVICE}    command: {command}\n    build: .\n");
        let service = project(&text).unwrap().services.remove(0);
        assert_eq!(service.command.unwrap(), ["x", "y"], "{command}");
        assert_eq!(service.build.unwrap().line, text.lines().count());
    }
    let unindented = service("command:\n    - 'x\n    y'");
    assert_eq!(unindented.command.unwrap(), ["x y"]);
    assert_eq!(
        service("command: [é, -, -]").command.unwrap(),
        ["é", "-", "-"]
    );
}

#[test]
fn an_anchor_lasts_into_later_documents() {
    let text = "services: {a: &base {image: i}}\n---\nservices: {b: *base}";
    assert_eq!(&*project(text).unwrap().services[1].image.value, "i");
}

#[test]
fn own_keys_win_over_merged_ones_and_earlier_over_later() {
    let text = "x-a: &a {image: a, user: a}\nx-b: &b {image: b, tty: true}\nservices:\n  z: {user: own, <<: [*a, *b]}\n  y: *b";
    let services = project(text).unwrap().services;
    assert_eq!(
        (
            &*services[0].image.value,
            services[0].user.as_deref(),
            services[0].tty
        ),
        ("a", Some("own"), true)
    );
    assert_eq!(
        (
            &*services[1].name,
            services[1].place.line,
            services[1].image.place.line
        ),
        ("y", 5, 2)
    );
}

#[test]
fn limits_and_policies_are_read() {
    let service = service(
        "shm_size: 1.5k\ninit: 'yes'\nstop_grace_period: 1m30s\nrestart: always\nsysctls: [a.b=1]\nulimits: {nofile: {soft: 1, hard: 2}, memlock: -1}\n\
         deploy: {replicas: 2, resources: {limits: {cpus: '0.5', memory: 1GiB}}, restart_policy: {condition: on-failure, max_attempts: 3}}\n\
         healthcheck: {test: a || b, interval: 1.5s, timeout: 0s}\npost_start: [{command: a b, environment: [SET, U]}]",
    );
    assert_eq!(
        (service.shm_size, service.memory, service.cpus),
        (Some(1536), Some(1 << 30), Some(0.5))
    );
    assert_eq!(
        (service.replicas, service.init, service.restart),
        (2, true, Restart::OnFailure(Some(3)))
    );
    assert_eq!(
        (service.stop_grace_period, service.sysctls),
        (Some(Duration::from_secs(90)), map(&[("a.b", "1")]))
    );
    assert_eq!(
        Vec::from_iter(
            service
                .ulimits
                .iter()
                .map(|limit| (&*limit.name, limit.soft, limit.hard))
        ),
        [("nofile", 1, 2), ("memlock", -1, -1)]
    );
    let check = service.healthcheck.unwrap();
    assert_eq!(check.command.unwrap(), ["/bin/sh", "-c", "a || b"]);
    assert_eq!(
        (check.interval, check.timeout),
        (Some(Duration::from_millis(1500)), None)
    );
    assert_eq!(service.post_start[0].command, ["a", "b"]);
    assert_eq!(service.post_start[0].environment, map(&[("SET", "v")]));
}

#[test]
fn ports_are_expanded() {
    let service = service(
        "ports: [80, '[::1]:90-91:92-93/udp', '100-110:5', {target: 8, published: '9'}, 80]\nexpose: [1-3/tcp]",
    );
    assert_eq!(
        Vec::from_iter(
            service
                .ports
                .iter()
                .map(|port| (port.published, port.target, port.is_udp))
        ),
        [
            (None, 80, false),
            (Some(90), 92, true),
            (Some(91), 93, true),
            (Some(100), 5, false),
            (Some(9), 8, false)
        ]
    );
    assert_eq!(service.expose, [1, 2, 3]);
}

#[test]
fn networks_names_and_dependencies_are_read() {
    let project = project(
        "name: p
networks: {n: {ipam: {config: [{subnet: 10.0.0.0/24}]}}, e: {external: true}, unused: {driver: macvlan}}
services:
  a:
    build: .
    networks: {n: {aliases: [x], ipv4_address: 10.0.0.5}, e: }
    extra_hosts: ['h:1.2.3.4', 'g=[::1]']
    links: ['c:alias', b]
    depends_on: {b: {condition: service_healthy}, off: {condition: service_started, required: false}}
  b: {image: i}
  c: {image: i, network_mode: none}
  off: {image: i, profiles: [p], network_mode: host}",
    )
    .unwrap();
    let networks = project.networks.iter().map(|network| {
        (
            &*network.full_name,
            network.subnet.as_ref().map(|subnet| &*subnet.value),
        )
    });
    assert_eq!(
        Vec::from_iter(networks),
        [
            ("p_default", None),
            ("p_n", Some("10.0.0.0/24")),
            ("e", None)
        ]
    );
    let [a, _, c] = &project.services[..] else {
        panic!("expected three services")
    };
    assert_eq!(
        (&*a.image.value, a.networks.len(), c.networks.len()),
        ("p-a", 2, 0)
    );
    assert_eq!(a.networks[0].aliases, ["x"]);
    assert_eq!(
        a.networks[0].ipv4_address.as_ref().unwrap().value.octets(),
        [10, 0, 0, 5]
    );
    assert_eq!(
        Vec::from_iter(
            a.extra_hosts
                .iter()
                .map(|(name, address)| format!("{name} {address}"))
        ),
        ["h 1.2.3.4", "g ::1"]
    );
    assert_eq!(
        a.links,
        [("c".into(), "alias".into()), ("b".into(), "b".into())]
    );
    let dependencies = a
        .depends_on
        .iter()
        .map(|dependency| (&*dependency.value.service, dependency.value.condition));
    assert_eq!(
        Vec::from_iter(dependencies),
        [("c", Condition::Started), ("b", Condition::Healthy)]
    );
}

#[test]
fn all_kinds_of_mounts_are_read() {
    let keys = "volumes: [/anonymous/, 'data:/d:nocopy', '~/h:/h:ro,z', {type: bind, source: x/../y, target: /y}, 'ram:/ram']\ntmpfs: /run:size=1k,mode=755\n\
        configs: [{source: c, target: /etc/c, mode: 0440, uid: '5'}]\nsecrets: [s, {source: e, target: t, mode: '400'}]";
    let definitions = "volumes: {data: , ram: {driver_opts: {type: tmpfs, device: tmpfs}}}\nconfigs: {c: {content: a $SET}}\nsecrets: {s: {file: s}, e: {environment: SET}}";
    let project = project(&(with_keys(keys) + definitions)).unwrap();
    let bind = |path, create| MountKind::Bind {
        source: project.directory.join(path),
        create,
    };
    let content = |text: &str, mode, uid| MountKind::Content {
        text: text.into(),
        mode,
        uid,
        gid: 0,
    };
    assert_eq!(
        Vec::from_iter(project.services[0].mounts.iter().map(|mount| (
            &*mount.value.target,
            mount.value.read_only,
            mount.value.kind.clone()
        ))),
        [
            (
                "/anonymous",
                false,
                MountKind::Volume {
                    name: None,
                    nocopy: false
                }
            ),
            (
                "/d",
                false,
                MountKind::Volume {
                    name: Some("data".into()),
                    nocopy: true
                }
            ),
            ("/h", true, bind("/home/user/h", true)),
            ("/y", false, bind("y", false)),
            (
                "/ram",
                false,
                MountKind::Tmpfs {
                    size: None,
                    mode: None
                }
            ),
            (
                "/run",
                false,
                MountKind::Tmpfs {
                    size: Some(1024),
                    mode: Some(0o755)
                }
            ),
            ("/etc/c", true, content("a v", 0o440, 5)),
            ("/run/secrets/s", true, bind("s", false)),
            ("/run/secrets/t", true, content("v", 0o400, 0)),
        ]
    );
}
