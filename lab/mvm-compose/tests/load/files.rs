//! Projects of several files: overrides, `extends`, `include`, files of variables, and encodings.

use std::fs;
use std::path::Path;

use mvm_compose::{MountKind, Service, find, load};

use crate::{Folder, SERVICE, environment, with_keys};

fn bind_sources(service: &Service) -> Vec<&Path> {
    let sources = service.mounts.iter().filter_map(|mount| {
        let MountKind::Bind { source, .. } = &mount.value.kind else {
            return None;
        };
        Some(source.as_path())
    });
    sources.collect()
}

#[test]
fn a_folder_stands_for_its_file_and_its_override() {
    let folder = Folder::new(&[
        ("docker-compose.yaml", ""),
        ("compose.yml", ""),
        ("compose.override.yaml", ""),
        ("empty/test.py", ""),
    ]);
    let path = |name| folder.0.path().join(name);
    assert_eq!(
        find(folder.0.path()).unwrap(),
        [path("compose.yml"), path("compose.override.yaml")]
    );
    assert_eq!(find(&path("compose.yml")).unwrap(), [path("compose.yml")]);
    assert_eq!(
        (find(&path("empty")), find(&path("empty/test.py"))),
        (None, None)
    );
}

#[test]
fn an_override_file_follows_the_rules_of_each_key() {
    let base = "command: [a, b]\nenvironment: {A: 1, B: 2}\nexpose: [1]\nports: [1]\ngroup_add: [g]\nuser: u\nnetwork_mode: host\nvolumes: [/var/run/docker.sock:/x]";
    let over = "command: [c]\nenvironment: [B, C=3]\nexpose: [2]\nports: !override [2]\ngroup_add: !reset []\nuser:\nnetwork_mode: !reset null\nvolumes: [/y:/x]";
    let (base, over) = (
        with_keys(base) + "x-mvm-ci: {a: 1, b: 1}",
        with_keys(over) + "x-mvm-ci: {b: $SET}",
    );
    let project = Folder::new(&[("compose.yaml", &base), ("compose.override.yaml", &over)])
        .load()
        .unwrap();
    let service = &project.services[0];
    assert_eq!(service.command.clone().unwrap(), ["c"]);
    assert_eq!(environment(service), ["A=1", "B", "C=3"]);
    assert_eq!(
        (
            &service.expose[..],
            service.ports.len(),
            service.ports[0].target
        ),
        (&[1, 2][..], 1, 2)
    );
    assert_eq!(
        (service.group_add.len(), service.user.as_deref()),
        (0, Some("u"))
    );
    assert_eq!(bind_sources(service), [Path::new("/y")]);
    assert_eq!(
        project.extension.unwrap().value,
        serde_json::json!({"a": 1, "b": "v"})
    );
}

#[test]
fn extended_and_included_files_keep_their_own_folders() {
    let project = Folder::new(&[
        ("compose.yaml", "include: [other/c.yaml]\nservices:\n  a: {extends: {file: base/b.yaml, service: b}, environment: {R: !reset null}, volumes: [./m:/m]}"),
        ("base/b.yaml", "services:\n  c: {image: i, env_file: e, label_file: e, volumes: [./d:/d, ./m:/m]}\n  b: {extends: c, environment: {A: $SET, R: r}}"),
        ("base/e", "E=1"),
        ("other/c.yaml", "services:\n  o: {image: $OWN, volumes: [./q:/q]}"),
        ("other/.env", "OWN=own"),
    ])
    .load()
    .unwrap();
    let [included, extended] = &project.services[..] else {
        panic!("expected two services")
    };
    assert_eq!(included.image.value, "own");
    assert_eq!(bind_sources(included), [project.directory.join("other/q")]);
    assert_eq!(environment(extended), ["A=v", "E=1"]);
    assert_eq!(extended.labels["E"].value, "1");
    assert_eq!(
        bind_sources(extended),
        [
            project.directory.join("base/d"),
            project.directory.join("m")
        ]
    );
}

#[test]
fn files_of_variables_have_quotes_comments_and_precedence() {
    let text = with_keys(
        "env_file: [a.env, {path: none, required: false}, {path: raw, format: raw}]\nenvironment: [H=own, I]",
    );
    let variables = "# c\nA=1\nexport B = b b # c\nC=\"\\t\\\"\\$A $A\nc\" # c\nD='$A \\n'\nE: x#y\nEMPTY\nU\nG=$SET$DOT\nH=file";
    let folder = Folder::new(&[
        ("compose.yaml", &text),
        ("a.env", variables),
        ("raw", "R=\"$A\" # c"),
        (".env", "SET=no\nDOT=d\nI=$DOT"),
    ]);
    assert_eq!(
        environment(&folder.load().unwrap().services[0]),
        [
            "A=1",
            "B=b b",
            "C=\t\"$A 1\nc",
            "D=$A \\n",
            "E=x#y",
            "EMPTY=",
            "G=vd",
            "H=own",
            "I=d",
            "R=\"$A\" # c"
        ]
    );
    let broken = Folder::new(&[
        ("compose.yaml", SERVICE),
        (".env", "A='1\n2'\n\nB=\"secret"),
    ]);
    assert_eq!(
        broken.load().unwrap_err(),
        ".env:4: the value of B has no closing quote"
    );
}

#[test]
fn the_name_and_the_profiles_come_from_options_variables_or_files() {
    assert!(crate::project(SERVICE).unwrap().name.starts_with("myapp-"));
    let text = "name: file\nservices: {a: {image: $COMPOSE_PROJECT_NAME, profiles: [p]}, b: {image: b, profiles: [q]}}";
    let folder = Folder::new(&[
        ("compose.yaml", text),
        (".env", "COMPOSE_PROJECT_NAME=dot\nCOMPOSE_PROFILES=p"),
        ("empty", ""),
    ]);
    let images = |options: &_| {
        Vec::from_iter(
            load(options)
                .unwrap()
                .services
                .into_iter()
                .map(|service| service.image.value),
        )
    };
    let mut options = folder.options();
    assert_eq!(images(&options), ["dot"]);
    options.profiles = vec!["q".into()];
    assert_eq!(images(&options), ["b"]);
    (options.profiles, options.env_files) = (vec!["*".into()], vec![folder.0.path().join("empty")]);
    assert_eq!(images(&options), ["file", "b"]);
}

#[test]
fn files_from_windows_are_read() {
    let text = format!(
        "\u{feff}{}",
        with_keys("user: |\n  é\n  b").replace('\n', "\r\n")
    );
    let folder = Folder::new(&[("compose.yaml", &text)]);
    assert_eq!(
        folder.load().unwrap().services[0].user.as_deref(),
        Some("é\nb\n")
    );
    fs::write(
        folder.0.path().join("compose.yaml"),
        Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes)),
    )
    .unwrap();
    assert_eq!(
        folder.load().unwrap().services[0].user.as_deref(),
        Some("é\nb\n")
    );
}
