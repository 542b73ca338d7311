//! Brings the static guest agent: built with a nested cargo, so that using this crate needs nothing built before, or the one that
//! `MVM_AGENT_BINARY` names, for packagers who build it themselves. Also builds the stepper and `libvoidstar.so`.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::Command,
};

const GIVEN: &str = "MVM_AGENT_BINARY";

/// What a published crate needs to be built outside our workspace: to be one of its own, and the profile that ours has.
const ALONE: &str = r#"
[workspace]

[profile.agent]
inherits = "release"
lto = "fat"
codegen-units = 1
panic = "abort"
strip = "symbols"
"#;

/// The flags of a library that must load in any image: the link fails if it imports a symbol.
const FREESTANDING: [&str; 2] = [
    "-Clink-arg=-nostdlib",
    "-Clink-arg=-Wl,-z,defs,-soname,libvoidstar.so",
];

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed={GIVEN}");
    let binary = match env::var_os(GIVEN).filter(|given| !given.is_empty()) {
        Some(given) => given_agent(Path::new(&given)),
        None => built_agent(),
    };
    println!("cargo::rustc-env={GIVEN}={}", binary.display());
    build_library("stepper", &[]);
    let mut flags = FREESTANDING.to_vec();
    if variable("CARGO_CFG_TARGET_ARCH") == "aarch64" {
        // Outlined atomics ask the C library for the CPU's features.
        flags.push("-Ctarget-feature=-outline-atomics");
    }
    build_library("voidstar", &flags);
}

/// Builds the crate `mvm-NAME`, which has no dependencies, with the compiler alone.
fn build_library(name: &str, flags: &[&str]) {
    let prefix = format!("MVM_{}", name.to_uppercase());
    let sources = Path::new(&variable(&format!("DEP_{prefix}_SOURCES"))).join("src");
    println!("cargo::rerun-if-changed={}", sources.display());
    let library = Path::new(&variable("OUT_DIR")).join(format!("libmvm_{name}.so"));
    let mut command = Command::new(variable("RUSTC"));
    command
        .args([
            "--edition=2024",
            "--crate-type=cdylib",
            &format!("--crate-name=mvm_{name}"),
        ])
        .args([
            "--cfg",
            r#"feature="preload""#,
            "--target",
            &variable("TARGET"),
        ])
        .args(["-Copt-level=s", "-Clto", "-Cpanic=abort", "-Cstrip=symbols"])
        .args(flags)
        .args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")))
        .arg(format!(
            "--remap-path-prefix={}=mvm-{name}",
            sources.display()
        ))
        .arg(sources.join("lib.rs"))
        .arg("-o")
        .arg(&library);
    let status = command.status();
    let built = status.as_ref().is_ok_and(|status| status.success());
    assert!(
        built,
        "could not build mvm-{name}: {command:?} gave {status:?}"
    );
    println!("cargo::rustc-env={prefix}_LIBRARY={}", library.display());
}

/// Guests have the architecture of the program that is being built.
fn agent_target() -> String {
    format!("{}-unknown-linux-gnu", variable("CARGO_CFG_TARGET_ARCH"))
}

fn given_agent(given: &Path) -> PathBuf {
    println!("cargo::rerun-if-changed={}", given.display());
    // The compiler would look for it beside the source that embeds it.
    fs::canonicalize(given).unwrap_or_else(|error| {
        panic!(
            "could not find the guest agent {}, which {GIVEN} names: {error}",
            given.display()
        )
    })
}

fn built_agent() -> PathBuf {
    let output = PathBuf::from(variable("OUT_DIR"));
    let sources = PathBuf::from(variable("DEP_MVM_AGENT_SOURCES"));
    for changing in ["src", "Cargo.toml"] {
        println!(
            "cargo::rerun-if-changed={}",
            sources.join(changing).display()
        );
    }
    // Cargo leaves this file in what it packages.
    let is_published = sources.join("Cargo.toml.orig").exists();
    let (agent, target_folder) = if is_published {
        let copy = output.join("agent-sources");
        copy_alone(&sources, &copy)
            .unwrap_or_else(|error| panic!("could not copy {}: {error}", sources.display()));
        (copy, output.join("agent"))
    } else {
        // Each configuration of this crate has its own `OUT_DIR`, but all need the same agent.
        // It is `build/PACKAGE/HASH/out`, and cargo owns the entries of `PACKAGE`.
        let shared = output.ancestors().nth(3).unwrap_or(&output);
        (sources, shared.join("guest-agent"))
    };
    build_agent(&agent, &target_folder);
    // Another version of this crate may build there next.
    let built = target_folder.join(agent_target()).join("agent/mvm-agent");
    let own = output.join("mvm-agent");
    fs::copy(&built, &own)
        .unwrap_or_else(|error| panic!("could not copy {}: {error}", built.display()));
    own
}

/// Copies a published crate to where cargo can build it: its registry is not to be written to.
fn copy_alone(sources: &Path, copy: &Path) -> io::Result<()> {
    if copy.exists() {
        fs::remove_dir_all(copy)?;
    }
    copy_folder(sources, copy)?;
    let manifest = copy.join("Cargo.toml");
    let text = fs::read_to_string(&manifest)? + ALONE;
    // It may be read-only, as its original.
    fs::remove_file(&manifest)?;
    fs::write(manifest, text)
}

fn copy_folder(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let place = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_folder(&entry.path(), &place)?;
        } else {
            fs::copy(entry.path(), place)?;
        }
    }
    Ok(())
}

fn build_agent(agent: &Path, target_folder: &Path) {
    let mut command = Command::new(variable("CARGO"));
    command
        .args([
            "build",
            "--quiet",
            "--profile",
            "agent",
            "--target",
            &agent_target(),
            "--bin",
            "mvm-agent",
        ])
        .args([
            "--no-default-features",
            "--features",
            "daemon",
            "--manifest-path",
        ])
        .arg(agent.join("Cargo.toml"))
        .env("CARGO_TARGET_DIR", target_folder)
        .env("CARGO_ENCODED_RUSTFLAGS", "-Ctarget-feature=+crt-static");
    // What the outer cargo set up for this crate (wrappers such as clippy's, flags) is not for the agent.
    for name in [
        "RUSTC_WRAPPER",
        "RUSTC_WORKSPACE_WRAPPER",
        "RUSTC",
        "RUSTDOC",
        "CARGO_INCREMENTAL",
        "CARGO_MAKEFLAGS",
        "MAKEFLAGS",
    ] {
        command.env_remove(name);
    }
    let status = command.status();
    let built = status.as_ref().is_ok_and(|status| status.success());
    assert!(
        built,
        "could not build the guest agent: {command:?} gave {status:?}; a static build needs libc.a (package libc6-dev)"
    );
}

fn variable(name: &str) -> String {
    env::var(name).unwrap_or_else(|error| panic!("cargo sets {name}: {error}"))
}
