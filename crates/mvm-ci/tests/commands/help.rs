//! What `--help` tells.

use expect_test::{Expect, expect};

use crate::shell::{program, said};

#[test]
fn help_tells_every_flag() {
    let check =
        |arguments: &[&str], expected: Expect| expected.assert_eq(&said(program(arguments)));
    check(
        &["job", "--help"],
        expect![[r#"
        Submits jobs to a cluster, and shows their state and output

        Usage: mvm-ci job [OPTIONS] <COMMAND>

        Commands:
          submit  Submits a job, and prints its id
          list    Lists jobs, the newest first
          show    Shows a job and its attempts
          logs    Writes a job's output: what it wrote to standard output there, and to standard error there
          cancel  Cancels a job; one that runs is stopped by its worker
          retry   Retries a job that failed, is dead, or was cancelled because another one failed
          wait    Waits until jobs have ended
          help    Print this message or the help of the given subcommand(s)

        Options:
          -h, --help  Print help

        Nodes:
              --server <URL>        A node to ask; with several, the next one if one is down [env:
                                    MVM_CI_SERVER] [default: http://127.0.0.1:3020]
              --token-file <FILE>   A file with the token that proves who you are [default: the variable
                                    MVM_CI_TOKEN, if set]
              --ca <FILE>           Certificates (PEM) of an authority to trust besides the system's, for
                                    https
              --timeout <DURATION>  How long to look for a node that serves a request [default: 30s]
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
        &["job", "submit", "--help"],
        expect![[r#"
            Submits a job, and prints its id

            Usage: mvm-ci job submit [OPTIONS] -- COMMAND [ARGUMENT]...
                   mvm-ci job submit [OPTIONS] --script TEXT
                   mvm-ci job submit [OPTIONS] --kind KIND [--payload JSON]

            Arguments:
              [COMMAND]...  A command, run by a node

            Options:
                  --kind <KIND>              A job for workers of this kind
                  --payload <JSON|@FILE|->   The payload for that worker [default: null]
                  --script <TEXT|@FILE|->    A script, for /bin/sh or what its first line names after #!
                  --env <NAME=VALUE>         A variable of the command or script
                  --memory-limit <BYTES>     Memory that the command or script may use: 512M, 2G
                  --label <LABEL>            A label that the worker must offer
                  --priority <PRIORITY>      Higher goes first [default: 0]
                  --attempts <NUMBER>        How often it may fail or time out [default: 1]
                  --time-limit <DURATION>    How long one attempt may take: 90s, 10m, 1h 30m
                  --concurrency <KEY=LIMIT>  At most this many jobs of this key at once
                  --run-after <WHEN>         Not before: 10m from now, or 2027-01-31T08:00:00Z
                  --after <ID>...            Jobs that must complete first
                  --idempotency-key <KEY>    The same key is the same job: submitting it again changes nothing
                  --wait                     Waits until the job has ended; the exit code tells how
                  --follow                   Writes the job's output as it comes, until it has ended; the exit
                                             code tells how
              -h, --help                     Print help

            Nodes:
                  --server <URL>        A node to ask; with several, the next one if one is down [env:
                                        MVM_CI_SERVER] [default: http://127.0.0.1:3020]
                  --token-file <FILE>   A file with the token that proves who you are [default: the variable
                                        MVM_CI_TOKEN, if set]
                  --ca <FILE>           Certificates (PEM) of an authority to trust besides the system's, for
                                        https
                  --timeout <DURATION>  How long to look for a node that serves a request [default: 30s]
                  --json                Writes JSON to standard output

            Values written @FILE are read from that file, - from standard input.
            exit 0
        "#]],
    );
    check(
        &["job", "list", "-h"],
        expect![[r#"
        Lists jobs, the newest first

        Usage: mvm-ci job list [OPTIONS]

        Options:
              --state <STATE>        Only those in this state
              --label <LABEL>        Only those that need this label
              --submitted-on <NODE>  Only those that this node took
              --claimed-on <NODE>    Only those that a worker of this node claimed last
              --since <WHEN>         Only those submitted since: 10m ago, or 2027-01-31T08:00:00Z
              --oldest-first         Lists the oldest first
              --limit <JOBS>         At most this many [default: 50]
              --all                  All of them
          -h, --help                 Print help

        Nodes:
              --server <URL>        A node to ask; with several, the next one if one is down [env:
                                    MVM_CI_SERVER] [default: http://127.0.0.1:3020]
              --token-file <FILE>   A file with the token that proves who you are [default: the variable
                                    MVM_CI_TOKEN, if set]
              --ca <FILE>           Certificates (PEM) of an authority to trust besides the system's, for
                                    https
              --timeout <DURATION>  How long to look for a node that serves a request [default: 30s]
              --json                Writes JSON to standard output
        exit 0
    "#]],
    );
    check(
        &["cluster", "-h"],
        expect![[r#"
            Shows the state of a cluster, drains nodes, and backs up the queue

            Usage: mvm-ci cluster [OPTIONS] <COMMAND>

            Commands:
              status  Shows whether each node is ready, which one leads, and how far each is behind
              drain   Stops a node from taking jobs; those that it runs continue to their end
              resume  Lets a node take jobs again
              backup  Backs up the queue
              help    Print this message or the help of the given subcommand(s)

            Options:
              -h, --help  Print help

            Nodes:
                  --server <URL>        A node to ask; with several, the next one if one is down [env:
                                        MVM_CI_SERVER] [default: http://127.0.0.1:3020]
                  --token-file <FILE>   A file with the token that proves who you are [default: the variable
                                        MVM_CI_TOKEN, if set]
                  --ca <FILE>           Certificates (PEM) of an authority to trust besides the system's, for
                                        https
                  --timeout <DURATION>  How long to look for a node that serves a request [default: 30s]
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
        Adds a schedule, or replaces the one of that name, and prints its next time

        Usage: mvm-ci schedule add [OPTIONS] NAME --cron LINE -- COMMAND [ARGUMENT]...
               mvm-ci schedule add [OPTIONS] NAME --cron LINE --script TEXT
               mvm-ci schedule add [OPTIONS] NAME --cron LINE --kind KIND [--payload JSON]

        Arguments:
          <NAME>        The schedule's name
          [COMMAND]...  A command, run by a node

        Options:
              --cron <LINE>              When, in UTC: minute, hour, day of the month, month, day of the
                                         week; seconds may come first
              --missed <HOW>             What becomes of times at which no node could submit: once (the last
                                         of them), all (a hundred at most) or skip [default: once]
              --kind <KIND>              A job for workers of this kind
              --payload <JSON|@FILE|->   The payload for that worker [default: null]
              --script <TEXT|@FILE|->    A script, for /bin/sh or what its first line names after #!
              --env <NAME=VALUE>         A variable of the command or script
              --memory-limit <BYTES>     Memory that the command or script may use: 512M, 2G
              --label <LABEL>            A label that the worker must offer
              --priority <PRIORITY>      Higher goes first [default: 0]
              --attempts <NUMBER>        How often it may fail or time out [default: 1]
              --time-limit <DURATION>    How long one attempt may take: 90s, 10m, 1h 30m
              --concurrency <KEY=LIMIT>  At most this many jobs of this key at once
          -h, --help                     Print help

        Nodes:
              --server <URL>        A node to ask; with several, the next one if one is down [env:
                                    MVM_CI_SERVER] [default: http://127.0.0.1:3020]
              --token-file <FILE>   A file with the token that proves who you are [default: the variable
                                    MVM_CI_TOKEN, if set]
              --ca <FILE>           Certificates (PEM) of an authority to trust besides the system's, for
                                    https
              --timeout <DURATION>  How long to look for a node that serves a request [default: 30s]
              --json                Writes JSON to standard output

        Values written @FILE are read from that file, - from standard input.
        exit 0
    "#]],
    );
    check(
        &["cluster", "backup", "-h"],
        expect![[r#"
        Backs up the queue

        Usage: mvm-ci cluster backup [OPTIONS] <COMMAND>

        Commands:
          list   Lists the backups of the node that answers, the newest first
          now    Makes a backup on every node, and prints its name; within a minute there is only one
          fetch  Fetches a backup from the node that answers, and prints the file's name
          help   Print this message or the help of the given subcommand(s)

        Options:
          -h, --help  Print help

        Nodes:
              --server <URL>        A node to ask; with several, the next one if one is down [env:
                                    MVM_CI_SERVER] [default: http://127.0.0.1:3020]
              --token-file <FILE>   A file with the token that proves who you are [default: the variable
                                    MVM_CI_TOKEN, if set]
              --ca <FILE>           Certificates (PEM) of an authority to trust besides the system's, for
                                    https
              --timeout <DURATION>  How long to look for a node that serves a request [default: 30s]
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
                            folders; - for standard input

            Options:
                  --json              Prints each result as a line of JSON
                  --html <FILE>       Also writes the results as a page, with a picture of each finding
                  --limit <DURATION>  Time limit for each history; after it the verdict is unknown [default:
                                      60s]
              -h, --help              Print help (see more with '--help')

            The system:
                  --model <MODEL>        Data model; the names in Jepsen, Maelstrom and elle-cli work too
                                         [default: the only one that fits] [possible values: register, kv,
                                         append, rw-register, set, queue, fifo-queue, lock, mutex, bank,
                                         counter, unique-ids]
                  --consistency <LEVEL>  Consistency level to check for [default: linearizable] [possible
                                         values: linearizable, sequential, strong-session-serializable,
                                         serializable, strong-snapshot-isolation,
                                         strong-session-snapshot-isolation, snapshot-isolation, repeatable-read,
                                         strong-session-read-committed, read-committed, read-uncommitted,
                                         eventual]
                  --initial <VALUE>      First value of each register or counter, or first balances of a bank,
                                         as JSON or EDN
                  --total <NUMBER>       Sum of a bank's balances [default: that of the first read]
                  --allow-negative       Allows negative balances in a bank
                  --at-least-once        Allows a queue or a read of a set to return an element more than once
                  --allow-unwritten      Allows rw-register transactions to read values that no transaction
                                         wrote, as Elle does

            The file:
                  --keys <KEYS>           Whether values are [key, value] pairs [default: detected] [possible
                                          values: independent, single]
                  --failed-cas <MEANING>  Meaning of a cas that fails without an error [default: mismatch in
                                          JSON lines, no-effect in Jepsen's formats] [possible values: mismatch,
                                          no-effect]
                  --ignore-null-reads     Ignores reads of a register that return null, as Knossos does
                  --skip <NAME>           Skips operations with this name

            Exit codes:
                0  valid: no anomaly was found
                1  invalid: no correct system produces this history
                2  usage: an error in the command line, or a history that cannot be read or does not fit the
                model
                3  unknown: a limit ended the check, or the history proves too little; the output says why
            exit 0
        "#]],
    );
    check(
        &["replay", "-h"],
        expect![[r#"
            Repeats the run of a workload with the same faults

            Usage: mvm-ci replay [OPTIONS] <RUN>

            Arguments:
              <RUN>  The run folder of a workload

            Options:
                  --test <DIR>                 Where the test is, if the run was on another host [default: where
                                               it was]
                  --json                       Writes every event to standard output as a line of JSON
                  --cold                       Boots every machine from its kernel's first instruction instead
                                               of using snapshots and checkpoints
                  --capture                    Records all that passes the network, and what is dropped and why,
                                               to network.pcapng in the run folder
                  --accelerator <ACCELERATOR>  What executes the guests [default: auto] [possible values: auto,
                                               kvm, tcg]
                  --kernel <PATH>              A kernel of your own (vmlinux or bzImage) instead of the
                                               distribution's
                  --display[=<KIND>]           Gives every machine a graphics card and opens its screen, of a
                                               kind that QEMU on this host has
                  --runs <PATH>                Where run folders are made [env: MVM_CI_RUNS=] [default:
                                               mvm-ci-runs]
              -h, --help                       Print help (see more with '--help')
            exit 0
        "#]],
    );
    check(
        &["shrink", "-h"],
        expect![[r#"
            Searches for a smaller schedule of faults with which the run of a workload still fails

            Usage: mvm-ci shrink [OPTIONS] <RUN>

            Arguments:
              <RUN>  The run folder of a workload that failed

            Options:
                  --test <DIR>                 Where the test is, if the run was on another host [default: where
                                               it was]
                  --for <DURATION>             How long to search; Ctrl-C ends it sooner, and keeps the smallest
                                               schedule so far [default: 30m]
                  --cold                       Boots every machine from its kernel's first instruction instead
                                               of using snapshots and checkpoints
                  --capture                    Records all that passes the network, and what is dropped and why,
                                               to network.pcapng in the run folder
                  --accelerator <ACCELERATOR>  What executes the guests [default: auto] [possible values: auto,
                                               kvm, tcg]
                  --kernel <PATH>              A kernel of your own (vmlinux or bzImage) instead of the
                                               distribution's
                  --display[=<KIND>]           Gives every machine a graphics card and opens its screen, of a
                                               kind that QEMU on this host has
                  --runs <PATH>                Where run folders are made [env: MVM_CI_RUNS=] [default:
                                               mvm-ci-runs]
              -h, --help                       Print help (see more with '--help')

            Exit codes:
                0  the run failed again; the smallest schedule is printed
                2  usage: the folder has no failed run of a workload
                3  unknown: the run did not fail again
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
              --cold                       Boots every machine from its kernel's first instruction instead
                                           of using snapshots and checkpoints
              --capture                    Records all that passes the network, and what is dropped and why,
                                           to network.pcapng in the run folder
              --accelerator <ACCELERATOR>  What executes the guests [default: auto] [possible values: auto,
                                           kvm, tcg]
              --kernel <PATH>              A kernel of your own (vmlinux or bzImage) instead of the
                                           distribution's
              --display[=<KIND>]           Gives every machine a graphics card and opens its screen, of a
                                           kind that QEMU on this host has
              --runs <PATH>                Where run folders are made [env: MVM_CI_RUNS=] [default:
                                           mvm-ci-runs]
          -h, --help                       Print help (see more with '--help')
        exit 0
    "#]],
    );
    check(
        &["report", "-h"],
        expect![[r#"
        Writes the report of a run again, as a page for the browser

        Usage: mvm-ci report <RUN_FOLDER>

        Arguments:
          <RUN_FOLDER>  The run folder; report.html is written there

        Options:
          -h, --help  Print help
        exit 0
    "#]],
    );
}
