//! Runs the steps of `nix/package.nix` with no more than Nix's sandbox would give them.

use std::{fs, os::unix::fs::symlink, path::Path, process::Command};

use serde_json::Value;

use crate::{instantiate, root};

/// Evaluates to the source files, and to a script for each derivation, in the order of building.
/// The flags are those of `cargoBuildHook` in nixpkgs.
const RECIPE: &str = r#"
let
  inherit (builtins) concatStringsSep;
  pkgs = import ./nix/stub;
  build = parts: let profile = parts.buildType or "release"; in rec {
    outPath = "$STORE/${parts.pname}";
    files = map toString parts.src.fileset;
    script = ''(
      out=${outPath}
      export ${toString (pkgs.lib.mapAttrsToList (name: value: ''${name}="${value}"'') parts.env)}
      ${parts.postPatch or ""}
      cargo build --offline --target $TARGET --profile ${profile} ${toString parts.cargoBuildFlags} \
        --features=${concatStringsSep "," parts.buildFeatures} \
        ${if parts.buildNoDefaultFeatures or false then "--no-default-features" else ""}
      install -D target/$TARGET/${profile}/${parts.pname} -t $out/bin
      ${parts.postInstall or ""}
    )'';
    inherit (parts) passthru;
  };
  package = pkgs.callPackage ./nix/package.nix { rustPackages_1_100.rustPlatform.buildRustPackage = build; };
in {
  inherit (package) files;
  script = concatStringsSep "\n" [ package.passthru.agent.script package.script ];
}"#;

/// The shell functions of nixpkgs, for the arguments that we give them.
const FUNCTIONS: &str = r#"
substituteInPlace() { local text=$(< "$1"); [[ $text == *"$3"* ]]; echo "${text//"$3"/"$4"}" > "$1"; }
installShellCompletion() { while (( $# )); do test -s "$2"; shift 2; done; }
TARGET=$(rustc --print host-tuple)
"#;

/// A part of nixpkgs' standard environment, which has no git, Perl, Python, CMake or pkg-config.
const PROGRAMS: [&str; 7] = ["ar", "as", "bash", "cc", "install", "ld", "unshare"];

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {errors}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
#[ignore = "builds the whole program"]
fn the_package_builds_from_its_sources_without_a_network() {
    let Some(recipe) = instantiate(&["--eval", "--strict", "--json", "--expr", RECIPE]) else {
        return;
    };
    let recipe: Value = serde_json::from_str(&recipe).unwrap();
    // Outside the clone, whose configuration and workspace cargo would find.
    let sandbox = tempfile::tempdir_in("/var/tmp").unwrap();
    let [source, tools, home, store] = ["source", "tools", ".cargo", "store"].map(|name| {
        let folder = sandbox.path().join(name);
        fs::create_dir(&folder).unwrap();
        folder
    });
    let files = recipe["files"].as_array().unwrap().iter();
    let files = files.map(|file| {
        Path::new(file.as_str().unwrap())
            .strip_prefix(root())
            .unwrap()
    });
    run(Command::new("cp")
        .args(["-a", "--parents"])
        .args(files)
        .arg(&source)
        .current_dir(root()));
    let configuration = run(Command::new(env!("CARGO"))
        .args(["vendor", "--locked", "--respect-source-config"])
        .arg(sandbox.path().join("vendor"))
        .current_dir(&source));
    fs::write(home.join("config.toml"), configuration).unwrap();
    for program in PROGRAMS {
        symlink(Path::new("/usr/bin").join(program), tools.join(program)).unwrap();
    }
    let toolchain = run(Command::new("rustc").args(["--print", "sysroot"]));
    for program in ["cargo", "rustc"] {
        let path = Path::new(toolchain.trim()).join("bin").join(program);
        symlink(path, tools.join(program)).unwrap();
    }

    run(Command::new("unshare")
        .args(["--net", "--map-root-user", "bash", "-euc"])
        .arg([FUNCTIONS, recipe["script"].as_str().unwrap()].concat())
        .current_dir(&source)
        .env_clear()
        .env("PATH", tools)
        .env("HOME", "/dev/null")
        .env("CARGO_HOME", home)
        .env("STORE", &store)
        .env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "0"));

    let package = store.join("mvm-ci");
    let unit = fs::read_to_string(package.join("lib/systemd/system/mvm-ci.service")).unwrap();
    let program = package.join("bin/mvm-ci");
    assert!(unit.contains(&format!("ExecStart={} serve", program.display())));
    assert!(package.join("share/man/man1/mvm-ci.1").is_file());
    let agent = run(Command::new("readelf")
        .arg("-l")
        .arg(store.join("mvm-agent/bin/mvm-agent")));
    assert!(
        !agent.contains("INTERP"),
        "the agent is not static: {agent}"
    );
}
