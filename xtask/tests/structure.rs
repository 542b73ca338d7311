//! Checks the layers of the workspace: between its crates, and between the modules of each.

// Helpers of tests may unwrap as tests do.
#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use toml::{Table, Value};

/// For each crate or module, those that it uses.
type Graph = BTreeMap<String, BTreeSet<String>>;

/// Stands for the items that a crate's root file defines.
const ROOT: &str = "(root)";

/// The folders of our crates. Each may use only those after it.
const FOLDERS: [&str; 8] = [
    "crates",
    "facades",
    "cli",
    "subjects",
    "coordinator",
    "lab",
    "checker",
    "common",
];
const ALL_DEPENDENCIES: [&str; 3] = ["dependencies", "dev-dependencies", "build-dependencies"];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

fn children(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap();
    entries.map(|entry| entry.unwrap().path()).collect()
}

fn stem(path: &Path) -> String {
    path.file_stem().unwrap().to_str().unwrap().to_owned()
}

/// Returns the code of a file or folder, without comments and tests.
fn code(path: &Path) -> String {
    if stem(path) == "tests" {
        return String::new();
    }
    if path.is_dir() {
        return children(path).iter().map(|path| code(path)).collect();
    }
    if path.extension().is_none_or(|extension| extension != "rs") {
        return String::new();
    }
    let text = fs::read_to_string(path).unwrap();
    let lines = text
        .lines()
        .take_while(|line| !line.ends_with("mod tests {"));
    let lines = lines.filter(|line| !line.trim().starts_with("//"));
    lines.flat_map(|line| [line, "\n"]).collect()
}

/// Returns the packages of these folders, with those of ours in these tables of their manifests.
fn packages(folders: &[&str], tables: &[&str]) -> Graph {
    let package = |path: PathBuf| {
        let manifest: Table = fs::read_to_string(path.join("Cargo.toml"))
            .unwrap()
            .parse()
            .unwrap();
        let tables = tables.iter().filter_map(|name| manifest.get(*name));
        let used = tables.filter_map(Value::as_table).flat_map(Table::keys);
        (
            stem(&path),
            used.filter(|name| name.starts_with("mvm-"))
                .cloned()
                .collect(),
        )
    };
    folders
        .iter()
        .flat_map(|folder| children(&root().join(folder)))
        .map(package)
        .collect()
}

/// As [`packages`], for all but the facades.
fn product(tables: &[&str]) -> Graph {
    let folders = FOLDERS.into_iter().filter(|folder| *folder != "facades");
    packages(&Vec::from_iter(folders), tables)
}

fn all_crates() -> Vec<PathBuf> {
    FOLDERS
        .map(|folder| children(&root().join(folder)))
        .concat()
}

fn is_released(name: &str) -> bool {
    root().join(format!("tests/api/{name}.txt")).exists()
}

fn reachable<'a>(graph: &'a Graph, start: &'a str) -> BTreeSet<&'a str> {
    let (mut found, mut pending) = (BTreeSet::new(), vec![start]);
    while let Some(name) = pending.pop() {
        let used = graph.get(name).into_iter().flatten().map(String::as_str);
        pending.extend(used.filter(|name| found.insert(*name)));
    }
    found
}

#[test]
fn dependencies_between_folders_run_one_way() {
    for (index, folder) in FOLDERS.into_iter().enumerate() {
        let allowed = packages(&FOLDERS[index..], &[]);
        for (name, used) in packages(&[folder], &ALL_DEPENDENCIES) {
            let upward = used.iter().find(|used| !allowed.contains_key(*used));
            assert_eq!(upward, None, "{folder}/{name} breaks the order {FOLDERS:?}");
        }
    }
    let manifest = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let manifest: Table = manifest.parse().unwrap();
    let members = manifest["workspace"]["members"].as_array().unwrap().iter();
    let mut folders =
        BTreeSet::from_iter(members.flat_map(|member| member.as_str()?.split('/').next()));
    folders.remove("xtask");
    assert_eq!(folders, FOLDERS.into());
}

#[test]
fn only_the_job_runner_connects_the_coordinator_to_the_lab() {
    let lab = packages(&["lab"], &[]);
    let mut coordinator = packages(&["coordinator"], &ALL_DEPENDENCIES);
    coordinator.retain(|_, used| used.iter().any(|name| lab.contains_key(name)));
    assert_eq!(Vec::from_iter(coordinator.keys()), ["mvm-job-runner"]);
}

#[test]
fn what_users_depend_on_has_a_list_of_public_items() {
    let mut unlisted = packages(&["crates", "facades"], &[]);
    unlisted.retain(|name, _| !is_released(name));
    // Its items are public only as those of `mvm-ci`.
    assert_eq!(Vec::from_iter(unlisted.keys()), ["mvm-ci-library"]);
    // Without its list, a released crate in another folder would count as internal.
    let released = all_crates()
        .into_iter()
        .filter(|path| is_released(&stem(path)));
    assert_eq!(released.count(), 26);
}

#[test]
fn the_product_uses_no_facade() {
    let facades = packages(&["facades"], &[]);
    let mut product = product(&ALL_DEPENDENCIES);
    // This package has a released library beside the program.
    product.remove("mvm-ci");
    for (name, used) in product {
        let facade = used
            .iter()
            .find(|used| facades.contains_key(*used) || *used == "mvm-ci");
        assert_eq!(facade, None, "{name} depends on a facade");
    }
}

#[test]
fn the_lab_the_node_and_the_client_do_not_use_each_other() {
    let graph = product(&["dependencies"]);
    let parts = ["mvm-lab-core", "mvm-node-core", "mvm-client"];
    for part in parts {
        let used = reachable(&graph, part);
        assert!(
            !used.is_empty() && parts.iter().all(|other| !used.contains(other)),
            "{part}: {used:?}"
        );
    }
}

/// The diagram has the arrows that do not follow from others.
#[test]
fn the_architecture_draws_every_crate() {
    let mut graph = product(&["dependencies"]);
    let facades = packages(&["facades"], &[]);
    graph
        .values_mut()
        .for_each(|used| used.retain(|name| !facades.contains_key(name)));
    let mut names = Vec::from_iter(graph.keys());
    names.sort_by_key(|name| std::cmp::Reverse(reachable(&graph, name).len()));
    let mut diagram = String::new();
    for name in names {
        let implied =
            BTreeSet::from_iter(graph[name].iter().flat_map(|used| reachable(&graph, used)));
        let direct = graph[name]
            .iter()
            .map(String::as_str)
            .filter(|used| !implied.contains(used));
        let line = format!("  {name} --> {}", Vec::from_iter(direct).join(" & "));
        diagram.extend([line.trim_end_matches(" --> "), "\n"]);
    }
    diagram += "  subgraph facades\n";
    diagram += &format!("    {}\n", Vec::from_iter(facades.into_keys()).join(" & "));
    let page = fs::read_to_string(root().join("ARCHITECTURE.md")).unwrap();
    assert!(
        page.contains(&diagram),
        "ARCHITECTURE.md must draw:\n{diagram}"
    );
    for name in graph.keys() {
        assert!(
            page.contains(&format!("| `{name}` |")),
            "ARCHITECTURE.md does not describe {name}"
        );
    }
}

/// Returns the internal crates, except the one whose facade re-exports its released modules.
fn restructured_crates() -> Vec<PathBuf> {
    let mut packages = all_crates();
    packages.retain(|path| !is_released(&stem(path)) && !path.starts_with(root().join("facades")));
    packages.retain(|path| !path.ends_with("mvm-machine-core"));
    packages
}

#[test]
fn internal_crates_have_no_hidden_or_deprecated_items() {
    for package in restructured_crates() {
        let code = code(&package.join("src"));
        for attribute in ["doc(hidden)", "#[deprecated"] {
            assert!(!code.contains(attribute), "{package:?} has {attribute}");
        }
    }
}

/// Returns whether a line makes a verdict or an effect, rather than comparing or showing one.
fn chooses_verdict(line: &str) -> bool {
    let mut uses = line
        .match_indices("Verdict::")
        .chain(line.match_indices("Effect::"));
    uses.any(|(at, name)| {
        let (before, after) = (&line[..at], &line[at + name.len()..]);
        let before = before.trim_end_matches("mvm_verdict::");
        let is_variant =
            !before.ends_with(char::is_alphabetic) && !after.starts_with(char::is_lowercase);
        let is_read = ["== ", "!= ", "> ", "< ", ">= ", "<= ", "paint("]
            .iter()
            .any(|it| before.ends_with(it))
            && !before.ends_with("=> ");
        let is_pattern = after.contains("=>") || before.contains("matches!(");
        is_variant && !is_read && !is_pattern && !after.contains(".exit_code()")
    })
}

#[test]
fn only_one_crate_decides_a_verdict() {
    assert!(chooses_verdict("Verdict::Failed => Verdict::Unknown,"));
    assert!(chooses_verdict("use Verdict::{Failed, Passed};"));
    assert!(!chooses_verdict("if verdict == Verdict::Passed {"));
    let mut users = product(&["dependencies"]);
    users.retain(|_, used| used.contains("mvm-verdict"));
    assert!(users.contains_key("mvm-lab-core"));
    for package in all_crates()
        .iter()
        .filter(|it| users.contains_key(&stem(it)))
    {
        let code = code(&package.join("src"));
        let lines = Vec::from_iter(code.lines().filter(|line| chooses_verdict(line)));
        assert!(
            lines.is_empty(),
            "{package:?} must report evidence: {lines:#?}"
        );
    }
}

/// The compiler links a dependency only if some code names it.
#[test]
fn a_release_build_does_not_link_the_assertion_sdk() {
    let mut uses = 0;
    for package in all_crates() {
        let manifest = fs::read_to_string(package.join("Cargo.toml")).unwrap();
        if !manifest.contains("antithesis_sdk") {
            continue;
        }
        let code = code(&package.join("src"));
        for (before, line) in code.lines().zip(code.lines().skip(1)) {
            if words(line).any(|word| word == "antithesis_sdk") {
                assert_eq!(
                    before.trim(),
                    "#[cfg(debug_assertions)]",
                    "{package:?}: {line}"
                );
                uses += 1;
            }
        }
    }
    assert!(uses > 0);
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_')
        .filter(|word| !word.is_empty())
}

/// Returns the branches of the group at the start of `text`, or `text` if there is no group.
fn branches(text: &str) -> Vec<&str> {
    if !text.starts_with('{') {
        return vec![text];
    }
    let (mut found, mut start, mut depth) = (Vec::new(), 1, 0);
    for (index, character) in text.char_indices() {
        depth += i32::from(character == '{') - i32::from(character == '}');
        if depth == 0 || (depth == 1 && character == ',') {
            found.push(&text[start..index]);
            start = index + 1;
        }
        if depth == 0 {
            break;
        }
    }
    found
}

/// Returns the imports that are part of a cycle. A name that the root re-exports counts as its module.
fn cyclic_imports(root_code: &str, modules: &BTreeMap<String, String>) -> Vec<String> {
    let mut owners = BTreeMap::new();
    for import in root_code.split("use ").skip(1) {
        let import = import.split(';').next().unwrap();
        for branch in branches(
            import
                .trim_start_matches("self::")
                .trim_start_matches("crate::"),
        ) {
            owners.extend(words(branch).map(|name| (name, words(branch).next().unwrap())));
        }
    }
    owners.extend(modules.keys().map(|name| (name.as_str(), name.as_str())));
    let mut graph = Graph::new();
    for (name, code) in modules {
        let paths = code.split("crate::").skip(1).flat_map(branches);
        let used = paths.filter_map(|path| words(path).next());
        let used = used.map(|word| *owners.get(word).unwrap_or(&ROOT));
        graph.insert(
            name.clone(),
            used.filter(|used| used != name)
                .map(str::to_owned)
                .collect(),
        );
    }
    let items = root_code
        .split(';')
        .filter(|part| !part.contains("use ") && !part.contains("mod "));
    let used = items.flat_map(words).filter_map(|word| owners.get(word));
    graph.insert(
        ROOT.to_owned(),
        used.map(|name| (*name).to_owned()).collect(),
    );
    let imports = graph
        .iter()
        .flat_map(|(name, used)| used.iter().map(move |used| (name, used)));
    imports
        .filter(|(name, used)| reachable(&graph, used).contains(name.as_str()))
        .map(|(name, used)| format!("{name} -> {used}"))
        .collect()
}

fn cyclic_imports_of(package: &Path) -> Vec<String> {
    let mut modules: BTreeMap<String, String> = BTreeMap::new();
    for path in children(&package.join("src")) {
        let mut text = code(&path);
        // In a top-level module, the parent is the root.
        let top = if path.is_dir() {
            path.join("mod.rs")
        } else {
            path.clone()
        };
        if top.exists() {
            text += &code(&top).replace("\nuse super::", "\nuse crate::");
        }
        modules.entry(stem(&path)).or_default().push_str(&text);
    }
    let root_code = modules.remove("lib").or(modules.remove("main")).unwrap();
    cyclic_imports(&root_code, &modules)
}

#[test]
fn top_level_modules_of_internal_crates_form_no_cycle() {
    let packages = restructured_crates();
    let cycles = packages
        .iter()
        .map(|package| (stem(package), cyclic_imports_of(package)));
    let cycles = Vec::from_iter(cycles.filter(|(_, imports)| !imports.is_empty()));
    assert!(cycles.is_empty(), "{cycles:#?}");
}

#[test]
fn a_cycle_through_a_re_export_is_caught() {
    let modules = [
        ("a", "use crate::{c::{x, a}, b::B};"),
        ("b", "fn f(_: crate::A) {}"),
        ("c", "use crate::c::x;"),
    ];
    let modules = modules.map(|(name, code)| (name.to_owned(), code.to_owned()));
    let found = cyclic_imports("mod a; pub use self::{c::C, a::{A, Z}};", &modules.into());
    assert_eq!(found, ["a -> b", "b -> a"]);
}
