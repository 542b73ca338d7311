//! The flags for compose files and container images, and those of `mvm-ci run`.

use std::path::PathBuf;

use clap::Args;
use mvm_gateway::Allowed;
use mvm_lab_core::container::images::Source;
use mvm_topology::{Container, MEMORY_MIB_MIN, Rules, Selection};

use super::{AcceleratorArg, NetworkArg};
use crate::exit_codes::RUN_EXIT_CODES;

/// Chooses compose files and services, as Docker Compose does, and overrides settings of machines.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Compose files")]
pub struct ComposeArgs {
    /// Compose file; each one overrides those before it
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Profile to enable [default: COMPOSE_PROFILES]
    #[arg(long = "profile", value_name = "NAME")]
    pub profiles: Vec<String>,
    /// File with variables for interpolation [default: .env beside the first compose file]
    #[arg(long = "env-file", value_name = "FILE")]
    pub env_files: Vec<PathBuf>,
    /// Services to run with their dependencies, separated by commas [default: all]
    #[arg(long = "service", value_name = "NAMES", value_delimiter = ',')]
    pub services: Vec<String>,
    /// Services to leave out, separated by commas
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub without: Vec<String>,
    /// Variant of the topology to use, from its table `variants`
    #[arg(long, value_name = "NAME", help_heading = None)]
    pub variant: Option<String>,
    /// Memory of each machine in MiB; overrides the topology or compose file
    #[arg(long, value_name = "MIB", help_heading = None, value_parser = clap::value_parser!(u32).range(i64::from(MEMORY_MIB_MIN)..))]
    pub memory_mib: Option<u32>,
    /// Does not flush what containers wrote at their first start, so that a power loss tests their
    /// set-up too
    #[arg(long, help_heading = None)]
    pub no_flush: bool,
    /// Property that a hunt need not reach; `*` matches any characters. Repeatable
    #[arg(long = "excuse", value_name = "NAME", help_heading = "Properties")]
    pub excused: Vec<String>,
    /// Property whose violation does not fail the run; `*` matches any characters. Repeatable
    #[arg(
        long = "known-failure",
        value_name = "NAME",
        help_heading = "Properties"
    )]
    pub known_failures: Vec<String>,
}

impl ComposeArgs {
    pub(crate) fn selection(&self) -> Selection {
        Selection {
            files: self.files.clone(),
            profiles: self.profiles.clone(),
            env_files: self.env_files.clone(),
            services: self.services.clone(),
            without: self.without.clone(),
            variant: self.variant.clone(),
            memory_mib: self.memory_mib,
            no_flush: self.no_flush,
            properties: Rules {
                excused: self.excused.clone(),
                known_failures: self.known_failures.clone(),
            },
            ..Selection::default()
        }
    }

    /// Returns the flags again, for a command that repeats a run.
    pub(crate) fn words(&self) -> Vec<String> {
        let text = |path: &PathBuf| path.to_string_lossy().into_owned();
        let files = self
            .files
            .iter()
            .map(|file| ["--file".to_owned(), text(file)]);
        let profiles = self
            .profiles
            .iter()
            .map(|name| ["--profile".to_owned(), name.clone()]);
        let env_files = self
            .env_files
            .iter()
            .map(|file| ["--env-file".to_owned(), text(file)]);
        let words = files.chain(profiles).chain(env_files).flatten();
        words.chain(self.machine_words()).collect()
    }

    /// Returns the flags that choose or change machines, and the rules for their properties.
    pub(crate) fn machine_words(&self) -> Vec<String> {
        let mut words = Vec::new();
        for (flag, names) in [("--service", &self.services), ("--without", &self.without)] {
            if !names.is_empty() {
                words.extend([flag.to_owned(), names.join(",")]);
            }
        }
        if let Some(name) = self.selection().named_variant() {
            words.extend(["--variant".to_owned(), name.to_owned()]);
        }
        if let Some(mib) = self.memory_mib {
            words.extend(["--memory-mib".to_owned(), mib.to_string()]);
        }
        words.extend(self.no_flush.then(|| "--no-flush".to_owned()));
        for (flag, names) in [
            ("--excuse", &self.excused),
            ("--known-failure", &self.known_failures),
        ] {
            words.extend(names.iter().map(|name| format!("{flag}={name}")));
        }
        words
    }
}

/// Flags of `mvm-ci run`. The parser sets exactly one of the fields.
#[derive(Debug, Args)]
#[command(after_help = super::codes(RUN_EXIT_CODES))]
pub struct RunCommandArgs {
    /// A user's command.
    #[command(flatten)]
    pub one_shot: Option<OneShotArgs>,
    /// Directory with the order of a worker
    #[arg(long, hide = true, exclusive = true, value_name = None)]
    pub job: Option<PathBuf>,
}

/// A command, and the machine to run it in.
#[derive(Debug, Args)]
pub struct OneShotArgs {
    /// Container image: a name such as debian:12, oci:DIR or archive:FILE
    #[arg(long, value_name = "IMAGE")]
    pub image: Source,
    /// Replaces the image's entrypoint; "" removes it
    #[arg(long, value_name = "PROGRAM")]
    pub entrypoint: Option<String>,
    /// Sets a variable; without a value, passes on this host's
    #[arg(short = 'e', long = "env", value_name = "NAME[=VALUE]")]
    pub variables: Vec<String>,
    /// Runs as USER or USER:GROUP, by name or number [default: the image's]
    #[arg(long)]
    pub user: Option<String>,
    /// Memory in MiB
    #[arg(long, value_name = "MIB", default_value_t = Container::default_memory_mib())]
    pub memory_mib: u32,
    /// Number of CPUs
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    pub cpus: u8,
    /// Size of the disk for the workspace and all changes, in MiB
    #[arg(long, value_name = "MIB", default_value_t = 4096)]
    pub data_disk_mib: u32,
    /// Lets the machine reach this host and its networks [default: no network]
    #[arg(long)]
    pub gateway: bool,
    /// Network of the machine; public reaches only the internet [default: none]
    #[arg(long, value_enum, conflicts_with = "gateway")]
    pub network: Option<NetworkArg>,
    /// Address or range that the public network reaches too
    #[arg(long, value_name = "ADDRESS", requires = "network")]
    pub network_allow: Vec<Allowed>,
    /// QEMU accelerator for the machine
    #[arg(long, value_enum, default_value_t)]
    pub accelerator: AcceleratorArg,
    /// Command and arguments, which follow the image's entrypoint [default: the image's command]
    #[arg(trailing_var_arg = true)]
    pub command: Vec<String>,
}

/// Flags of `mvm-ci image pull`.
#[derive(Debug, Args)]
pub struct PullArgs {
    /// A name such as postgres:17, oci:DIR or archive:FILE
    #[arg(required = true, value_name = "IMAGE")]
    pub images: Vec<Source>,
}
