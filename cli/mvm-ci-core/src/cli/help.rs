//! Shortens `-h` to one screen, and ends `--help` with examples.

use clap::{
    Command, CommandFactory,
    error::{ContextKind, ContextValue},
};

use super::{Cli, groups::with_grouped_help};

/// The commands whose help exceeds a screen, with the flags that `-h` keeps besides global ones.
const SHORTENED: [(&str, &str); 9] = [
    ("mvm-ci", ""),
    (
        "mvm-ci test",
        "list jobs seed junit json deterministic variant workload faults time for",
    ),
    (
        "mvm-ci check",
        "json html limit model checker consistency initial",
    ),
    (
        "mvm-ci repl",
        "cold capture runs variant memory-mib file profile service",
    ),
    (
        "mvm-ci up",
        "json cold capture runs variant memory-mib file profile service",
    ),
    (
        "mvm-ci serve",
        "config node-id data-dir listen cluster-listen slots restore members auth tokens",
    ),
    ("mvm-ci job", ""),
    (
        "mvm-ci job submit",
        "kind payload script env label time-limit wait follow image repo network",
    ),
    (
        "mvm-ci schedule add",
        "cron missed kind payload script label time-limit image repo",
    ),
];

/// A command shows the first three lines that run it or one of its subcommands.
const EXAMPLES: &str = r#"
mvm-ci init workload my-test  # writes a small service, its client and a topology
mvm-ci test my-test  # one run
mvm-ci test my-test --for 10m  # a hunt: many runs, until one fails
mvm-ci test --list my-test  # validates the test, and boots nothing
mvm-ci init etcd my-test
mvm-ci merge runs --junit junit.xml  # after copying the runs of every shard into runs
mvm-ci demo
mvm-ci replay  # the latest failed run
mvm-ci replay --repeat 10  # counts the failures on ten fresh seeds
mvm-ci replay bug.mvmpack
mvm-ci shrink --for 10m  # the latest failed run
mvm-ci explain --for 2h --jobs 4  # the latest failed run
mvm-ci pack --output bug.mvmpack  # on another host: mvm-ci replay bug.mvmpack
mvm-ci regress --for 3m  # the latest failed run of a workload
mvm-ci report mvm-ci-runs/latest/run
mvm-ci check history.jsonl  # with the only model that fits
mvm-ci check history.edn --model append --consistency snapshot-isolation
mvm-ci check store/latest --html findings.html  # a run of Jepsen
mvm-ci run --image debian:12 -- cat /etc/os-release
mvm-ci run --image rust:1 --network public --memory-mib 4096 -- cargo test
mvm-ci repl my-test
mvm-ci debug  # the latest deterministic run that failed
mvm-ci debug bug.mvmpack
mvm-ci up my-test
mvm-ci up compose.yaml --service api,db
mvm-ci ssh db1  # while `mvm-ci up` runs in the same directory
mvm-ci ssh db1 -- uname -a
mvm-ci console db1  # while `mvm-ci up` runs in the same directory
mvm-ci doctor
mvm-ci image build compose.yaml
mvm-ci image list
mvm-ci image prune --keep 2  # shrinks the cache to 2 GiB
mvm-ci image prune --containers postgres:17
mvm-ci image pull postgres:17
mvm-ci serve --slots 2  # a cluster of one node, which runs two jobs at once
mvm-ci serve --config node.toml
mvm-ci worker --slots 2  # for a node on this host
mvm-ci worker --server https://node1:3020,https://node2:3020 --token-file token --label linux
mvm-ci job submit --follow -- uname -a
mvm-ci job list --state failed --since 1d
mvm-ci job logs --follow ID
mvm-ci job submit --script @build.sh --label linux --time-limit 10m --attempts 3
mvm-ci job submit --image gcc:14 --repo https://forge.example.org/team/app -- make check
mvm-ci job show ID
mvm-ci job cancel ID
mvm-ci job retry ID
mvm-ci job rerun --follow ID
mvm-ci job release ID
mvm-ci job wait BUILD_ID TEST_ID
mvm-ci job artifacts ID  # lists them
mvm-ci job artifacts ID dist --output out  # downloads dist
mvm-ci job delete ID
mvm-ci job check --branch main
mvm-ci job run test  # the job named test in .mvm-ci.toml
mvm-ci job run deploy --branch main --secret DEPLOY_KEY=staging.key
mvm-ci schedule add nightly --cron "30 2 * * *" -- make check  # every day at 02:30 UTC
mvm-ci schedule list
mvm-ci schedule show nightly
mvm-ci schedule remove nightly
mvm-ci flow up
mvm-ci flow deploy crawler.wasm
mvm-ci flow run crawler crawl --input '{"url": "http://localhost:8000/"}'
mvm-ci flow modules
mvm-ci flow start crawler crawl --input @input.json
mvm-ci flow send wkf_0h3k7c9pqrstv approved true
mvm-ci flow list --module crawler
mvm-ci flow show wkf_0h3k7c9pqrstv
mvm-ci flow journal wkf_0h3k7c9pqrstv
mvm-ci flow logs wkf_0h3k7c9pqrstv
mvm-ci flow response wkf_0h3k7c9pqrstv
mvm-ci flow cancel wkf_0h3k7c9pqrstv --reason "wrong input"
mvm-ci flow pause wkf_0h3k7c9pqrstv
mvm-ci flow resume wkf_0h3k7c9pqrstv
mvm-ci flow retry wkf_0h3k7c9pqrstv
mvm-ci flow replay wkf_0h3k7c9pqrstv --patch-module debug.wasm
mvm-ci cluster status
mvm-ci cluster drain 2 --wait
mvm-ci cluster add 4=node4
mvm-ci cluster resume 2
mvm-ci cluster drain-worker garage --wait
mvm-ci cluster resume-worker garage
mvm-ci cluster remove 4
mvm-ci cluster replace 4=node4b
mvm-ci cluster transfer-leadership 2
mvm-ci cluster backup now
mvm-ci cluster backup list
mvm-ci cluster backup fetch --output queue.sqlite  # the newest backup
mvm-ci cluster ticket
mvm-ci token new build-server --scope submit --expires 90d --file tokens.toml
mvm-ci token list --file tokens.toml
mvm-ci token revoke build-server --file tokens.toml
"#;

/// Returns the command line with the help that users see.
pub(crate) fn program() -> Command {
    with_help(with_grouped_help(Cli::command()), "mvm-ci")
}

/// Completes the help of the command at `path`, and that of its subcommands.
fn with_help(mut command: Command, path: &str) -> Command {
    let notes = command.get_after_help().map(|notes| format!("{notes}\n\n"));
    let notes = notes.unwrap_or_default();
    let examples = EXAMPLES.lines().filter(|line| {
        let rest = line.strip_prefix(path);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    });
    let examples = examples.take(3).collect::<Vec<_>>().join("\n  ");
    if !examples.is_empty() {
        command = command.after_long_help(format!("{notes}Examples:\n  {examples}"));
    }
    if let Some((_, kept)) = SHORTENED.iter().find(|(name, _)| *name == path) {
        let is_rare = |long: &str| !kept.split(' ').any(|name| name == long);
        command = command
            .after_help(format!(
                "Use `{path} --help` for all flags, details and examples."
            ))
            .mut_args(|flag| {
                let hide = !flag.is_global_set() && flag.get_long().is_some_and(is_rare);
                flag.hide_short_help(hide)
            });
    }
    command.mut_subcommands(|child| {
        let path = format!("{path} {}", child.get_name());
        with_help(child, &path)
    })
}

/// Replaces clap's tip for `mvm-ci hunt`, which would be `run`.
pub(crate) fn with_tip(mut error: clap::Error) -> clap::Error {
    let hunt = ContextValue::String("hunt".to_owned());
    if error.get(ContextKind::InvalidSubcommand) == Some(&hunt) {
        let tip = "a hunt is a test with --for: 'mvm-ci test DIR --for 10m'";
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(
            ContextKind::Suggested,
            ContextValue::StyledStrs(vec![tip.into()]),
        );
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_example_parses() {
        for line in EXAMPLES.trim().lines() {
            if let Err(error) = program().try_get_matches_from(shlex::split(line).unwrap()) {
                panic!("{line}\n{error}");
            }
        }
    }

    #[test]
    fn short_help_keeps_only_flags_that_exist() {
        let root = Cli::command();
        for (path, kept) in SHORTENED {
            let mut names = path.split(' ').skip(1);
            let command = names.try_fold(&root, |command, name| command.find_subcommand(name));
            let command = command.unwrap();
            for name in kept.split_whitespace() {
                let mut flags = command.get_arguments();
                assert!(
                    flags.any(|flag| flag.get_long() == Some(name)),
                    "{path} --{name}"
                );
            }
        }
    }
}
