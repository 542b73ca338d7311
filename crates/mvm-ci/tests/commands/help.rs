//! What `--help` tells.

use clap::{Command, CommandFactory as _};
use expect_test::{Expect, expect};
use mvm_ci_core::cli::Cli;

use crate::shell::{program, said};

/// Returns the name of each visible command, such as `mvm-ci job list`, with its help at 100 columns.
fn every_help(flag: &str) -> Vec<(String, String)> {
    let root = Cli::command();
    let mut pending: Vec<(Vec<&str>, &Command)> = vec![(Vec::new(), &root)];
    let mut helps = Vec::new();
    while let Some((path, command)) = pending.pop() {
        for child in command.get_subcommands() {
            if !child.is_hide_set() {
                let mut path = path.clone();
                path.push(child.get_name());
                pending.push((path, child));
            }
        }
        let name = format!("mvm-ci {}", path.join(" "));
        let mut call = program(&path);
        call.arg(flag).env("COLUMNS", "100");
        let text = said(call);
        let help = text.strip_suffix("exit 0\n").unwrap();
        helps.push((name.trim_end().to_owned(), help.to_owned()));
    }
    assert!(helps.len() > 70, "only {} commands were found", helps.len());
    helps
}

#[test]
fn short_help_fits_a_screen() {
    for (name, help) in every_help("-h") {
        let lines = help.lines().count();
        assert!(lines <= 40, "`{name} -h` has {lines} lines:\n{help}");
    }
}

#[test]
fn long_help_ends_with_examples() {
    for (name, help) in every_help("--help") {
        let (_, examples) = help.split_once("\nExamples:\n").unwrap_or_default();
        let count = examples.lines().count();
        assert!((1..=3).contains(&count), "{name} has {count} examples");
        // This also finds an example that is too long for one line.
        let start = format!("  {name}");
        for line in examples.lines() {
            assert!(line.starts_with(&start), "{name}: {line}");
        }
        assert!(!help.contains("folder"), "write \"directory\":\n{help}");
    }
}

#[test]
fn short_help_points_to_the_flags_that_it_omits() {
    let short = said(program(&["test", "-h"]));
    assert!(short.contains("--for <DURATION>"), "{short}");
    assert!(!short.contains("--warm"), "{short}");
    assert!(short.contains("`mvm-ci test --help`"), "{short}");
    assert!(said(program(&["test", "--help"])).contains("--warm"));
}

#[test]
fn hunt_leads_to_test() {
    let text = said(program(&["hunt", "my-test"]));
    assert!(text.contains("mvm-ci test DIR --for 10m"), "{text}");
    assert!(!text.contains("'run'"), "{text}");
    assert!(text.ends_with("exit 2\n"), "{text}");
}

#[test]
fn help_tells_every_flag() {
    let check = |arguments: &[&str], expected: Expect| {
        let text = said(program(arguments));
        // Editors remove the indentation that clap gives to empty lines.
        expected.assert_eq(&String::from_iter(
            text.lines().flat_map(|line| [line.trim_end(), "\n"]),
        ));
    };
    check(
        &["job", "--help"],
        expect![[r#"
            Submits jobs to a cluster, and shows their state and output

            Usage: mvm-ci job [OPTIONS] <COMMAND>

            Commands:
              submit     Submits a job, and prints its id
              list       Lists jobs, the newest first
              show       Shows a job and its attempts
              logs       Prints a job's stdout and stderr
              cancel     Cancels a job; if it is running, its worker stops it
              retry      Retries a job that failed, is dead, or was cancelled because another one failed
              rerun      Runs a job that has ended again, or starts a manual one, and prints the new job's id
                         [alias: start]
              release    Lets a held deployment start, or frees the target of one whose outcome is unknown
              wait       Waits until jobs have ended
              artifacts  Lists or downloads the files that a job has kept
              delete     Deletes a job that has ended, with its output and artifacts; backups keep their copies
              check      Checks a repository's job file, and lists the jobs of a push; needs no node
              run        Runs one job of a job file in a machine on this host; needs no node
              help       Print this message or the help of the given subcommand(s)

            Options:
              -h, --help
                      Print help (see a summary with '-h')

            Nodes:
                  --server <URL>
                      URL of a node, or a ticket; with several nodes, fails over to the next one
          
                      [env: MVM_CI_SERVER]
                      [default: http://127.0.0.1:3020]

                  --token-file <FILE>
                      File with the access token [default: the variable MVM_CI_TOKEN, if set]

                  --ca <FILE>
                      Additional CA certificates (PEM) to trust for https and for a ticket's relay

                  --timeout <DURATION>
                      Time limit for finding a node that accepts the request
          
                      [default: 30s]

                  --json
                      Writes JSON to standard output

            Exit codes:
                0  done; every awaited job completed; the cluster is healthy
                1  an awaited job failed, was cancelled or is dead; the cluster is degraded
                2  usage: an error in the command line, in a file that it names or in an environment variable
                3  unknown: a change was sent and may have been applied; or the server is not a node
                4  unreachable: no node accepted the request in time; nothing was changed
                5  refused: a node understood the request and rejected it
              130  interrupted: the command stopped waiting; the job continues

            Examples:
              mvm-ci job submit --follow -- uname -a
              mvm-ci job list --state failed --since 1d
              mvm-ci job logs --follow ID
            exit 0
        "#]],
    );
    check(
        &["job", "submit", "--help"],
        expect![[r#"
            Submits a job, and prints its id

            Usage: mvm-ci job submit [OPTIONS] -- COMMAND [ARGUMENT]...
                   mvm-ci job submit [OPTIONS] --script TEXT
                   mvm-ci job submit [OPTIONS] --kind KIND [--payload JSON]

            Arguments:
              [COMMAND]...
                      Command that a worker runs

            Options:
                  --kind <KIND>
                      Job kind, which selects the workers that can run it

                  --payload <JSON|@FILE|->
                      Payload for the worker
          
                      [default: null]

                  --script <TEXT|@FILE|->
                      Script to run with /bin/sh, or with the interpreter in its #! line

                  --env <NAME=VALUE>
                      Environment variable for the command or script

                  --memory-limit <BYTES>
                      Memory limit for the command or script: 512M, 2G

                  --label <LABEL>
                      Label that the worker must offer

                  --priority <PRIORITY>
                      Priority; higher runs first
          
                      [default: 0]

                  --attempts <NUMBER>
                      Maximum attempts; a failure or a timeout uses one
          
                      [default: 1]

                  --time-limit <DURATION>
                      Time limit for each attempt: 90s, 10m, 1h 30m

                  --concurrency <KEY=LIMIT>
                      Runs at most LIMIT jobs with this key at once

                  --run-after <WHEN>
                      Earliest start: 10m from now, or 2027-01-31T08:00:00Z

                  --after <ID>...
                      Jobs that must complete first

                  --idempotency-key <KEY>
                      Deduplication key: submitting the same key again changes nothing

                  --wait
                      Waits until the job has ended; the exit code shows the result

                  --follow
                      Streams the job's output until it has ended; the exit code shows the result

              -h, --help
                      Print help (see a summary with '-h')

            Jobs in a machine:
                  --image <IMAGE>
                      Runs the job in a fresh machine from this container image, by default for at most 1h

                  --pull
                      Looks the image's tag up again

                  --name <NAME>
                      Name of the job in lists

                  --repo <URL>
                      Git repository to check out in /workspace

                  --rev <REV>
                      Branch, tag or full commit id [default: the default branch]

                  --checkout <PARTS>
                      Parts of the repository to fetch besides the commit
          
                      [possible values: history, tags, submodules]

                  --size <NAME>
                      Size of the machine, from the hosts' machines.sizes

                  --network <NETWORK>
                      Network of the machine; public reaches only the internet [default: none]
          
                      [possible values: none, public]

                  --cache <NAME=PATH>
                      Directory that is kept between jobs of the branch on one host

                  --artifact <PATH>
                      File, directory or glob pattern in the workspace to keep

                  --secret <NAME=FILE>
                      Variable with the content of a file, hidden from readers and masked in the output

                  --needs <ID>
                      Job that must complete first, and whose artifacts go into the workspace

                  --grace-period <DURATION>
                      Time from SIGTERM to SIGKILL if the job is cancelled [default: 10s]

                  --nested-virtualization
                      Gives the job /dev/kvm; the host must allow it

            Nodes:
                  --server <URL>
                      URL of a node, or a ticket; with several nodes, fails over to the next one
          
                      [env: MVM_CI_SERVER]
                      [default: http://127.0.0.1:3020]

                  --token-file <FILE>
                      File with the access token [default: the variable MVM_CI_TOKEN, if set]

                  --ca <FILE>
                      Additional CA certificates (PEM) to trust for https and for a ticket's relay

                  --timeout <DURATION>
                      Time limit for finding a node that accepts the request
          
                      [default: 30s]

                  --json
                      Writes JSON to standard output

            Values written @FILE are read from that file, - from standard input.

            Examples:
              mvm-ci job submit --follow -- uname -a
              mvm-ci job submit --script @build.sh --label linux --time-limit 10m --attempts 3
              mvm-ci job submit --image gcc:14 --repo https://forge.example.org/team/app -- make check
            exit 0
        "#]],
    );
    check(
        &["job", "list", "-h"],
        expect![[r#"
            Lists jobs, the newest first

            Usage: mvm-ci job list [OPTIONS]

            Options:
                  --state <STATE>        Only jobs in this state
                  --label <LABEL>        Only jobs that need this label
                  --submitted-on <NODE>  Only jobs submitted on this node
                  --claimed-on <NODE>    Only jobs last claimed by a worker of this node
                  --since <WHEN>         Only jobs submitted since: 10m ago, or 2027-01-31T08:00:00Z
                  --oldest-first         Lists the oldest first
                  --limit <JOBS>         Maximum number of jobs to list [default: 50]
                  --all                  Lists all matching jobs
              -h, --help                 Print help (see more with '--help')

            Nodes:
                  --server <URL>        URL of a node, or a ticket; with several nodes, fails over to the next
                                        one [env: MVM_CI_SERVER] [default: http://127.0.0.1:3020]
                  --token-file <FILE>   File with the access token [default: the variable MVM_CI_TOKEN, if set]
                  --ca <FILE>           Additional CA certificates (PEM) to trust for https and for a ticket's
                                        relay
                  --timeout <DURATION>  Time limit for finding a node that accepts the request [default: 30s]
                  --json                Writes JSON to standard output
            exit 0
        "#]],
    );
    check(
        &["cluster", "-h"],
        expect![[r#"
            Shows the state of a cluster, changes its members, and backs up the queue

            Usage: mvm-ci cluster [OPTIONS] <COMMAND>

            Commands:
              status               Shows each node's readiness and replication lag, the leader, and the workers
              drain                Stops a node from taking jobs; its running jobs finish
              resume               Lets a node take jobs again
              drain-worker         Stops giving jobs to a remote worker, even after restarts; its running jobs
                                   finish
              resume-worker        Gives jobs to a drained worker again
              add                  Adds a node, and waits until it votes
              remove               Removes a node, whether it runs or not
              replace              Gives the ID of a stopped node to a new host, and waits until it votes
              transfer-leadership  Makes another node the leader
              backup               Backs up the queue
              ticket               Prints the ticket with which clients and workers reach the nodes peer to peer
              help                 Print this message or the help of the given subcommand(s)

            Options:
              -h, --help  Print help (see more with '--help')

            Nodes:
                  --server <URL>        URL of a node, or a ticket; with several nodes, fails over to the next
                                        one [env: MVM_CI_SERVER] [default: http://127.0.0.1:3020]
                  --token-file <FILE>   File with the access token [default: the variable MVM_CI_TOKEN, if set]
                  --ca <FILE>           Additional CA certificates (PEM) to trust for https and for a ticket's
                                        relay
                  --timeout <DURATION>  Time limit for finding a node that accepts the request [default: 30s]
                  --json                Writes JSON to standard output

            Exit codes:
                0  done; every awaited job completed; the cluster is healthy
                1  an awaited job failed, was cancelled or is dead; the cluster is degraded
                2  usage: an error in the command line, in a file that it names or in an environment variable
                3  unknown: a change was sent and may have been applied; or the server is not a node
                4  unreachable: no node accepted the request in time; nothing was changed
                5  refused: a node understood the request and rejected it
              130  interrupted: the command stopped waiting; the job continues
            exit 0
        "#]],
    );
    check(
        &["schedule", "add", "-h"],
        expect![[r#"
            Adds or replaces a schedule, and prints its next run time

            Usage: mvm-ci schedule add [OPTIONS] NAME --cron LINE -- COMMAND [ARGUMENT]...
                   mvm-ci schedule add [OPTIONS] NAME --cron LINE --script TEXT
                   mvm-ci schedule add [OPTIONS] NAME --cron LINE --kind KIND [--payload JSON]

            Arguments:
              <NAME>        Schedule name
              [COMMAND]...  Command that a worker runs

            Options:
                  --cron <LINE>             Cron expression, in UTC: minute, hour, day of the month, month, day
                                            of the week; seconds may come first
                  --missed <HOW>            Policy for times at which no node could submit: once (only the
                                            last), all (at most 100) or skip [default: once]
                  --kind <KIND>             Job kind, which selects the workers that can run it
                  --payload <JSON|@FILE|->  Payload for the worker [default: null]
                  --script <TEXT|@FILE|->   Script to run with /bin/sh, or with the interpreter in its #! line
                  --label <LABEL>           Label that the worker must offer
                  --time-limit <DURATION>   Time limit for each attempt: 90s, 10m, 1h 30m
              -h, --help                    Print help (see more with '--help')

            Jobs in a machine:
                  --image <IMAGE>  Runs the job in a fresh machine from this container image, by default for at
                                   most 1h
                  --repo <URL>     Git repository to check out in /workspace

            Nodes:
                  --server <URL>        URL of a node, or a ticket; with several nodes, fails over to the next
                                        one [env: MVM_CI_SERVER] [default: http://127.0.0.1:3020]
                  --token-file <FILE>   File with the access token [default: the variable MVM_CI_TOKEN, if set]
                  --ca <FILE>           Additional CA certificates (PEM) to trust for https and for a ticket's
                                        relay
                  --timeout <DURATION>  Time limit for finding a node that accepts the request [default: 30s]
                  --json                Writes JSON to standard output

            Use `mvm-ci schedule add --help` for all flags, details and examples.
            exit 0
        "#]],
    );
    check(
        &["cluster", "backup", "-h"],
        expect![[r#"
            Backs up the queue

            Usage: mvm-ci cluster backup [OPTIONS] <COMMAND>

            Commands:
              list   Lists the backups of the responding node, the newest first
              now    Creates a backup on every node, and prints its name
              fetch  Downloads a backup from a node that has it, and prints the file name
              help   Print this message or the help of the given subcommand(s)

            Options:
              -h, --help  Print help (see more with '--help')

            Nodes:
                  --server <URL>        URL of a node, or a ticket; with several nodes, fails over to the next
                                        one [env: MVM_CI_SERVER] [default: http://127.0.0.1:3020]
                  --token-file <FILE>   File with the access token [default: the variable MVM_CI_TOKEN, if set]
                  --ca <FILE>           Additional CA certificates (PEM) to trust for https and for a ticket's
                                        relay
                  --timeout <DURATION>  Time limit for finding a node that accepts the request [default: 30s]
                  --json                Writes JSON to standard output
            exit 0
        "#]],
    );
    check(
        &["check", "-h"],
        expect![[r#"
            Checks recorded histories for linearizability, isolation and lost data

            Usage: mvm-ci check [OPTIONS] <HISTORY>...

            Arguments:
              <HISTORY>...  Histories (JSON, EDN, history.txt or jepsen.log, also gzipped), or Jepsen's store
                            directories; - for standard input

            Options:
                  --json              Prints each result as a line of JSON
                  --html <FILE>       Also writes the results as an HTML page, with a diagram of each finding
                  --limit <DURATION>  Time limit for each history; after it the verdict is unknown [default:
                                      60s]
              -h, --help              Print help (see more with '--help')

            The system:
                  --model <MODEL>        Data model, or your own as FILE.py; the names in Jepsen, Maelstrom and
                                         elle-cli work too [default: the only one that fits] [possible values:
                                         register, kv, append, rw-register, set, queue, fifo-queue, lock, mutex,
                                         bank, counter, unique-ids, stream, increasing-ids]
                  --checker <COMMAND>    Program that checks the history instead of a model, with its arguments
                  --consistency <LEVEL>  Consistency level to check for [default: linearizable] [possible
                                         values: linearizable, sequential, strong-session-serializable,
                                         serializable, strong-snapshot-isolation,
                                         strong-session-snapshot-isolation, snapshot-isolation, repeatable-read,
                                         strong-session-read-committed, read-committed, read-uncommitted,
                                         eventual]
                  --initial <VALUE>      First value of each register or counter, or first balances of a bank,
                                         as JSON or EDN

            Use `mvm-ci check --help` for all flags, details and examples.
            exit 0
        "#]],
    );
    check(
        &["replay", "-h"],
        expect![[r#"
            Repeats a deterministic run exactly, or a workload run with the same faults

            Usage: mvm-ci replay [OPTIONS] [RUN]

            Arguments:
              [RUN]  A run directory, a pack, or a directory of runs to take the latest failed run from;
                     `latest` takes it from --runs [default: latest]

            Options:
                  --test <DIR>                 Uses today's files of the test at this path [default: the run's
                                               recorded inputs]
                  --json                       Writes every event to standard output as a line of JSON
                  --cold                       Boots every machine from scratch instead of using snapshots and
                                               checkpoints
                  --capture                    Captures all network traffic, including dropped frames and the
                                               reason, to network.pcapng in the run directory
                  --accelerator <ACCELERATOR>  QEMU accelerator for the machines [default: auto] [possible
                                               values: auto, kvm, tcg]
                  --kernel <PATH>              Custom kernel (vmlinux or bzImage) instead of the distribution's
                  --display[=<KIND>]           Gives every machine a graphics adapter and opens its screen with
                                               this QEMU display backend
                  --runs <PATH>                Parent directory of the run directories [env: MVM_CI_RUNS=]
                                               [default: mvm-ci-runs]
                  --until <TIME>               Stops a deterministic run at this virtual time, such as 41.2s,
                                               and keeps its machines for `mvm-ci ssh`
                  --repeat <TIMES>             Runs the faults of a workload on this many fresh seeds, on real
                                               time, and counts failures
                  --recorded                   Tests the inputs that the run has kept, instead of today's files;
                                               the default for a pack
                  --trust                      Lets a pack run its script and clients on this host, and use the
                                               host's files and network
              -h, --help                       Print help (see more with '--help')
            exit 0
        "#]],
    );
    check(
        &["shrink", "-h"],
        expect![[r#"
            Searches for a smaller fault schedule with which a workload run still fails

            Usage: mvm-ci shrink [OPTIONS] [RUN]

            Arguments:
              [RUN]  A run directory, a pack, or a directory of runs to take the latest failed run from;
                     `latest` takes it from --runs [default: latest]

            Options:
                  --test <DIR>                 Uses today's files of the test at this path [default: the run's
                                               recorded inputs]
                  --for <DURATION>             Time limit for the search; Ctrl-C ends it sooner, and keeps the
                                               smallest schedule so far [default: 30m]
                  --cold                       Boots every machine from scratch instead of using snapshots and
                                               checkpoints
                  --capture                    Captures all network traffic, including dropped frames and the
                                               reason, to network.pcapng in the run directory
                  --accelerator <ACCELERATOR>  QEMU accelerator for the machines [default: auto] [possible
                                               values: auto, kvm, tcg]
                  --kernel <PATH>              Custom kernel (vmlinux or bzImage) instead of the distribution's
                  --display[=<KIND>]           Gives every machine a graphics adapter and opens its screen with
                                               this QEMU display backend
                  --runs <PATH>                Parent directory of the run directories [env: MVM_CI_RUNS=]
                                               [default: mvm-ci-runs]
                  --json                       Writes the result to standard output as a line of JSON
                  --trust                      Lets a pack run its script and clients on this host, and use the
                                               host's files and network
              -h, --help                       Print help (see more with '--help')

            Exit codes:
                0  the run failed again; the smallest schedule is printed
                2  usage: the directory has no failed run of a workload
                3  unknown: the run did not fail again, or the result did not replay exactly
              130  interrupted: Ctrl-C ended the search; the smallest schedule so far is printed
            exit 0
        "#]],
    );
    check(
        &["demo", "-h"],
        expect![[r#"
            Boots three machines, breaks their cluster in several ways, and prints a verdict

            Usage: mvm-ci demo [OPTIONS]

            Options:
                  --json                       Writes every event to standard output as a line of JSON
                  --cold                       Boots every machine from scratch instead of using snapshots and
                                               checkpoints
                  --capture                    Captures all network traffic, including dropped frames and the
                                               reason, to network.pcapng in the run directory
                  --accelerator <ACCELERATOR>  QEMU accelerator for the machines [default: auto] [possible
                                               values: auto, kvm, tcg]
                  --kernel <PATH>              Custom kernel (vmlinux or bzImage) instead of the distribution's
                  --display[=<KIND>]           Gives every machine a graphics adapter and opens its screen with
                                               this QEMU display backend
                  --runs <PATH>                Parent directory of the run directories [env: MVM_CI_RUNS=]
                                               [default: mvm-ci-runs]
              -h, --help                       Print help (see more with '--help')
            exit 0
        "#]],
    );
    check(
        &["report", "-h"],
        expect![[r#"
            Regenerates the HTML report of a run

            Usage: mvm-ci report <RUN>

            Arguments:
              <RUN>  The run directory; report.html is written there

            Options:
              -h, --help  Print help (see more with '--help')
            exit 0
        "#]],
    );
}

#[test]
fn help_of_serve_names_the_settings_for_pushes() {
    let help = said(program(&["serve", "--help"]));
    for text in [
        "public_url",
        "[machines]",
        "[[repository]]",
        "number of jobs",
    ] {
        assert!(help.contains(text), "no {text} in {help}");
    }
}
