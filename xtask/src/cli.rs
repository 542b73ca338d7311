//! The words of the command line, apart from the code that acts on them.

use std::num::{NonZeroU32, NonZeroUsize};
use std::path::PathBuf;

use clap::{ArgGroup, Args, Parser, Subcommand, ValueEnum};

/// All automation of mvm-ci
///
/// Exit codes: 0 done; 1 failed; 2 usage; 4 environment unfit: the host lacks something, which the last lines
/// name; 101 tests failed; 130 interrupted. A program that a task runs and that fails with another code passes its code on; one
/// ended by signal N gives 128 + N.
#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask")]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) task: Task,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub(crate) enum Task {
    /// Install what this host lacks, build mvm-ci and fetch a guest kernel
    ///
    /// Installs all packages at once, with apt-get as root or through sudo, and removes none. For a plain user without sudo it
    /// prints the command to run instead. Ends with the report of `mvm-ci doctor`. Later runs install nothing and need no
    /// network.
    Setup,
    /// Watch three virtual machines form a cluster, lose a node, split and heal
    ///
    /// Installs packages, builds mvm-ci and fetches a guest kernel, then runs `mvm-ci demo`. To save time, a first build is
    /// not optimised and has no workflow engine; `setup` and `test` replace it with the complete program.
    Demo(DemoOptions),
    /// Run the smoke tests: the lab and the coordinator, through the real program
    ///
    /// Installs and builds only what these tests need, on top of the latest build, such as the demo's. Runs each test in a
    /// process of its own, several at a time, and ends with those that failed, with how to run them alone. With arguments it
    /// installs the packages of `ci`, and runs `cargo test` on the latest build.
    Test(TestOptions),
    /// Run the gate: the format, lints, public items, and all tests but the slow ones
    ///
    /// Lints while it builds, and starts no test unless all other checks pass. Ends with the CPU time of each phase and of the
    /// most expensive tests, beside their budget.
    Ci(CiOptions),
    /// Measure, and print the numbers beside their goals
    Bench(BenchOptions),
    /// Repeat scenarios on real machines many times and count the verdicts
    Soak(SoakOptions),
    /// Build the modules of `guests/` to WebAssembly and put them into `guests/built`
    ///
    /// Tests them, then fetches Debian's Rust compiler into the target directory if it is not there yet; installs nothing.
    Guests(GuestsOptions),
    /// Fuzz the workflow engine, guided by coverage; needs a C++ compiler
    ///
    /// Builds the fuzz target of `fuzz/` and its dependencies with coverage counters, into `target/fuzz`, and runs it with
    /// libFuzzer. The corpus and any crashing inputs stay there for the next run.
    Fuzz(FuzzOptions),
    /// Check formatting, clippy's lints and, where cargo-deny is installed, the dependencies
    Lint,
    /// Compare the public items of the released crates with the lists in `tests/api`
    Api(ApiOptions),
    /// Run cargo-semver-checks against the latest release; builds that tool the first time
    Semver,
    /// Build the manual and the Rust API into `target/site`, and check the links
    ///
    /// Needs Python. Uses the mdbook in PATH, or else builds that tool the first time.
    Site(SiteOptions),
    /// Build the release files: an archive, a Debian package, a wheel, the guest kit, and their checksums
    ///
    /// Needs Debian 12, so that what is built there runs on all later systems. Builds an optimised `mvm-ci` first.
    Package(PackageOptions),
}

/// Options of `ci`.
#[derive(Debug, Args)]
pub(crate) struct CiOptions {
    /// Check only the packages that changes since this commit can affect; without a commit, the uncommitted changes
    #[arg(long, value_name = "COMMIT", num_args = 0..=1, default_missing_value = "HEAD")]
    pub(crate) changed: Option<String>,
}

/// Options of `api`.
#[derive(Debug, Args)]
pub(crate) struct ApiOptions {
    /// Add new items to the lists; never removes one
    #[arg(long)]
    pub(crate) update: bool,
}

/// Options of `site`.
#[derive(Debug, Args)]
pub(crate) struct SiteOptions {
    /// Leave out the Rust API, whose first build takes minutes
    #[arg(long)]
    pub(crate) no_rustdoc: bool,
}

/// Options of `demo`.
#[derive(Debug, Args)]
pub(crate) struct DemoOptions {
    /// More arguments for `mvm-ci demo`, such as --json
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub(crate) extra: Vec<String>,
}

/// Options of `test`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("recorded").args(["slow", "enabled"]))]
pub(crate) struct TestOptions {
    /// Arguments for `cargo test`, such as part of a test's name
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub(crate) extra: Vec<String>,
    /// Run the quick tests instead, which need no machine and no browser
    #[arg(long, conflicts_with_all = ["extra", "FullOptions"])]
    pub(crate) quick: bool,
    /// Run only the slow tests, as the part `slow` of the full tier does
    #[arg(long, hide = true, conflicts_with_all = ["extra", "FullOptions", "quick"])]
    pub(crate) slow: bool,
    /// With --full: run the test programs of its latest build, even if the sources have changed
    #[arg(long, requires = "recorded", conflicts_with = "resume")]
    pub(crate) no_build: bool,
    #[command(flatten)]
    pub(crate) full: FullOptions,
}

/// Options of `test --full`.
#[derive(Debug, Args)]
#[command(next_help_heading = "The full tier")]
pub(crate) struct FullOptions {
    /// Run the slow tests, the ignored tests and the scenarios, one part at a time; takes hours
    #[arg(long = "full", conflicts_with = "extra")]
    pub(crate) enabled: bool,
    /// Build the tests and list the parts without running them
    #[arg(long, requires = "enabled", conflicts_with_all = ["extra", "resume"])]
    pub(crate) list: bool,
    /// Print the list as a JSON array of names
    #[arg(long, requires = "list", conflicts_with_all = ["extra", "resume"])]
    pub(crate) json: bool,
    /// Run only this part, of any suite; may be given several times
    #[arg(
        long = "part",
        value_name = "NAME",
        requires = "enabled",
        conflicts_with = "extra"
    )]
    pub(crate) parts: Vec<String>,
    /// Skip the parts that passed on the same source tree
    #[arg(long, requires = "enabled", conflicts_with = "extra")]
    pub(crate) resume: bool,
    /// Suites to run, separated by commas [default: nightly,weekly]
    #[arg(long = "suite", value_name = "NAMES", value_delimiter = ',')]
    #[arg(requires = "enabled", conflicts_with_all = ["extra", "parts"])]
    pub(crate) suites: Vec<Suite>,
    /// Also run the analyses whose files differ from this commit
    #[arg(long, value_name = "COMMIT")]
    #[arg(requires = "enabled", conflicts_with_all = ["extra", "parts"])]
    pub(crate) analyses_since: Option<String>,
}

/// A group of parts of the full tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Suite {
    /// The part `slow`
    Nightly,
    /// Most scenarios and ignored tests
    Weekly,
    /// Packaging, installation, upgrades, other hosts, the analyses, and tests at their full size
    Release,
}

/// Options of `bench`.
#[derive(Debug, Args)]
pub(crate) struct BenchOptions {
    /// Benchmark to run
    pub(crate) subject: Subject,
    /// Number of repetitions; the median is reported
    #[arg(long, default_value = "5", value_name = "N")]
    pub(crate) repetitions: NonZeroU32,
    /// Also write the numbers to this file, as JSON
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// `queue` only: up to a million jobs in the queue, which is much slower
    #[arg(long)]
    pub(crate) large: bool,
    /// `containers`, `deterministic`, `hunt` and `workload` only: run this mvm-ci instead of building one,
    /// and the mvm-yardstick beside it if there is one
    #[arg(long, value_name = "PATH")]
    pub(crate) program: Option<PathBuf>,
    /// `deterministic`, `hunt --real` and `workload` only: also measure this mvm-ci, and compare with it
    #[arg(long, value_name = "PATH")]
    pub(crate) baseline: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) deterministic: DeterministicOptions,
    #[command(flatten)]
    pub(crate) hunt: HuntOptions,
    #[command(flatten)]
    pub(crate) workload: WorkloadOptions,
}

/// Options of `bench deterministic`.
#[derive(Debug, Args)]
#[command(next_help_heading = "Options of `deterministic`")]
pub(crate) struct DeterministicOptions {
    /// Parts to measure, separated by commas
    #[arg(
        long = "part",
        value_delimiter = ',',
        default_value = "operations,idle,etcd,yardstick"
    )]
    pub(crate) parts: Vec<Part>,
    /// Concurrent episodes of the hunts, separated by commas [default: 1, and one per CPU]
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',')]
    pub(crate) jobs: Vec<NonZeroUsize>,
    /// Episodes of a hunt for each of its jobs
    #[arg(long, default_value = "4", value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) episodes: u16,
}

/// A part of `bench deterministic`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Part {
    /// CPU time per operation of the etcd workload, with and without `--deterministic`
    Operations,
    /// An hour of three idle machines
    Idle,
    /// Hunts of the etcd in PATH: CPU time by phase, the cost of a branch, faults per CPU hour
    Etcd,
    /// The same for `mvm-yardstick`
    Yardstick,
}

/// Options of `bench hunt`.
#[derive(Debug, Args)]
#[command(next_help_heading = "Options of `hunt`")]
pub(crate) struct HuntOptions {
    /// Run only these bugs, separated by commas; `none` is the version without bugs
    #[arg(long = "bug", value_name = "NAMES", value_delimiter = ',')]
    pub(crate) bugs: Vec<String>,
    /// Time limit for each bug, and for each other layout without bugs, such as `none@sidecar`
    #[arg(long = "for", default_value = "5m", value_name = "DURATION")]
    pub(crate) duration: String,
    /// Duration of the run without bugs
    #[arg(long, default_value = "30m", value_name = "DURATION")]
    pub(crate) correct_for: String,
    /// Run two busy threads per processor meanwhile
    #[arg(long)]
    pub(crate) saturate: bool,
    /// Hunt known bugs of released programs instead, such as `nats-7676`; downloads them
    #[arg(long, conflicts_with_all = ["duration", "correct_for", "saturate"])]
    pub(crate) real: bool,
    /// With --real: the methods, separated by commas
    #[arg(long = "method", value_delimiter = ',', requires = "real")]
    #[arg(default_value = "aimed,timed,baseline,control")]
    pub(crate) methods: Vec<Method>,
    /// With --real: hunts for each bug and method
    #[arg(long, default_value = "3", value_name = "N", requires = "real")]
    pub(crate) hunts: usize,
    /// With --real: the seed of the first of them
    #[arg(long, default_value = "1", value_name = "N", requires = "real")]
    pub(crate) seed: u16,
    /// With --real: the limit of each hunt
    #[arg(long, default_value = "600", value_name = "N", requires = "real")]
    pub(crate) cpu_seconds: u32,
}

/// A way to hunt a real bug.
#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum Method {
    /// Default settings, which aim some faults at file calls
    Aimed,
    /// Without aimed faults
    Timed,
    /// With the mvm-ci of --baseline, if there is one
    Baseline,
    /// One hunt of a fixed release, which must pass
    Control,
}

/// Options of `bench workload`.
#[derive(Debug, Args)]
#[command(next_help_heading = "Options of `workload`")]
pub(crate) struct WorkloadOptions {
    /// Test to run instead of scenarios/etcd-workload
    #[arg(long, value_name = "DIR")]
    pub(crate) test: Option<PathBuf>,
}

/// What can be measured.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Subject {
    /// Machines, from process start to an answering agent, beside a bare kernel's boot
    Boot,
    /// The checkers of histories, beside stored figures of Porcupine
    Check,
    /// The `cluster` scenario from a cold start to its verdict, in the profile of the tests
    Cluster,
    /// A cached container image to its running entrypoint, beside a minimal machine; and a first import, beside `umoci unpack`
    Containers,
    /// The cost of virtual time, of branches and of deterministic hunts
    Deterministic,
    /// Disks as machines see them, beside a raw file that QEMU opens itself
    Disks,
    /// The switch, forwarding frames, between guests too, and cutting a link, beside `vde_switch`, which is installed
    /// for this
    Fabric,
    /// Workflows on one engine and on three nodes, beside Restate, which is installed from npm for this; replays, and workflows
    /// that sleep
    Flow,
    /// Time to detection for each bug of `mvm-yardstick`, and runs without bugs; each runs once
    Hunt,
    /// A job in a machine beside a process job: first output and a compile; and a push to its status in Gitea, which micromamba installs
    Jobs,
    /// A push on an empty node, and after 5,000 pushes behind 100,000 jobs
    Pushes,
    /// The queue of three nodes, under load and with many jobs waiting, beside PostgreSQL, which is installed for this;
    /// and what a claim costs the database alone
    Queue,
    /// Test scripts, on minimal machines and on Debian's: starts, calls, a whole test, and what is kept in the cache
    Scripts,
    /// Time to a job's first output and the rate of output, for a node's own worker and for remote workers over HTTPS and iroh
    Workers,
    /// The etcd workload with a warm cache: time to the first fault, time with a fault in force, faults and operations per minute
    Workload,
}

/// Options of `soak`.
#[derive(Debug, Args)]
pub(crate) struct SoakOptions {
    /// A scenario, as `mvm-ci test` names it; may be given several times
    #[arg(long = "scenario", default_value = "cluster", value_name = "NAME", value_parser = scenario_name)]
    pub(crate) scenarios: Vec<String>,
    /// Number of times to run each scenario
    #[arg(long, default_value = "20", value_name = "N")]
    pub(crate) count: NonZeroU32,
}

/// Options of `fuzz`.
#[derive(Debug, Args)]
pub(crate) struct FuzzOptions {
    /// Duration, in seconds
    #[arg(long, default_value = "60", value_name = "N")]
    pub(crate) seconds: NonZeroU32,
    /// Run only this input, such as one that caused a crash
    #[arg(long, value_name = "FILE")]
    pub(crate) input: Option<PathBuf>,
}

/// Options of `guests`.
#[derive(Debug, Args)]
pub(crate) struct GuestsOptions {
    /// Write nothing: fail if a module in `guests/built` differs from a fresh build of its sources
    ///
    /// Skips the comparison, and prints why, if the compiler that built the modules is not available.
    #[arg(long)]
    pub(crate) check: bool,
}

/// Options of `package`.
#[derive(Debug, Args)]
pub(crate) struct PackageOptions {
    /// Output directory [default: target/package]
    #[arg(long, value_name = "DIR")]
    pub(crate) out: Option<PathBuf>,
    /// Suffix for the version: ~TEXT sorts before the release, +TEXT after it
    #[arg(long, value_name = "TEXT", value_parser = version_suffix)]
    pub(crate) version_suffix: Option<String>,
    /// Also build a container image, which takes minutes and needs a network
    #[arg(long)]
    pub(crate) container: bool,
    /// Architecture to build for: amd64 or arm64 [default: the host's, or the given program's]
    #[arg(long, value_parser = architecture)]
    pub(crate) arch: Option<&'static crate::arch::Arch>,
    /// Package this mvm-ci instead of building one
    #[arg(long, value_name = "FILE")]
    pub(crate) program: Option<PathBuf>,
}

fn architecture(name: &str) -> Result<&'static crate::arch::Arch, &'static str> {
    let found = crate::arch::ALL
        .into_iter()
        .find(|arch| [arch.debian, arch.name].contains(&name));
    found.ok_or("expected amd64 or arm64")
}

/// Debian's packages and Python's have to understand it.
fn version_suffix(text: &str) -> Result<String, String> {
    let fits = text.strip_prefix(['~', '+']).is_some_and(|rest| {
        rest.split('.').all(|part| {
            let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
            !part.is_empty() && part.chars().all(is_plain)
        })
    });
    if fits {
        Ok(text.to_owned())
    } else {
        Err("write ~ or + and then lower-case letters, digits and dots, as in ~rc1".to_owned())
    }
}

/// A scenario's name becomes part of a file's name.
fn scenario_name(text: &str) -> Result<String, String> {
    let fits = !text.is_empty()
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_');
    if fits {
        Ok(text.to_owned())
    } else {
        Err("a scenario's name must have only letters, digits, `-` and `_`".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::{Cli, Task};

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn arguments_for_cargo_test_are_passed_on_untouched() {
        let cli = Cli::parse_from([
            "xtask",
            "test",
            "-p",
            "mvm-node-core",
            "name",
            "--",
            "--nocapture",
        ]);
        let Task::Test(options) = cli.task else {
            panic!("{cli:?}")
        };
        assert_eq!(
            options.extra,
            ["-p", "mvm-node-core", "name", "--", "--nocapture"]
        );
    }

    #[test]
    fn the_full_tier_takes_no_arguments_away_from_cargo_test() {
        for (line, expected) in [
            ("", Some((false, ""))),
            ("--lib -- --list", Some((false, "--lib -- --list"))),
            ("-- --list", Some((false, "--list"))),
            ("name --full", Some((false, "name --full"))),
            ("--full --resume --part a --part b", Some((true, ""))),
            ("--full name", None),
            ("--quick name", None),
            ("--quick --full", None),
            ("--quick --part power", None),
            ("--quick --list", None),
            ("--full --resume --json", None),
            ("--resume", None),
            ("--resume name", None),
        ] {
            let words = ["xtask", "test"].into_iter().chain(line.split_whitespace());
            let parsed = match Cli::try_parse_from(words).map(|cli| cli.task) {
                Ok(Task::Test(options)) => Some((options.full.enabled, options.extra.join(" "))),
                _ => None,
            };
            let expected = expected.map(|(full, extra)| (full, extra.to_owned()));
            assert_eq!(parsed, expected, "{line}");
        }
    }

    #[test]
    fn a_scenario_is_not_a_path() {
        assert!(Cli::try_parse_from(["xtask", "soak", "--scenario", "../cluster"]).is_err());
        assert!(Cli::try_parse_from(["xtask", "soak", "--scenario", "simple-network"]).is_ok());
    }

    #[test]
    fn versions_stay_versions() {
        for (suffix, fits) in [
            ("~rc1", true),
            ("+git.1a2b", true),
            ("-1", false),
            ("~", false),
            ("~a..b", false),
            ("+a/b", false),
        ] {
            let option = format!("--version-suffix={suffix}");
            let parsed = Cli::try_parse_from(["xtask", "package", &option]);
            assert_eq!(parsed.is_ok(), fits, "{suffix}");
        }
    }

    #[test]
    fn counts_of_nothing_are_refused() {
        assert!(Cli::try_parse_from(["xtask", "soak", "--count", "0"]).is_err());
        assert!(Cli::try_parse_from(["xtask", "bench", "boot", "--repetitions", "0"]).is_err());
    }
}
