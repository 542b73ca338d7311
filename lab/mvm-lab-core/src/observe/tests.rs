//! Feeds the detector with the activity of one machine.

use std::time::Duration;

use mvm_agent::client::ExitStatus::{self, Code, Signal};
use mvm_topology::Topology;

use super::{
    detector::IncidentDetector,
    ends::ExpectedEnds,
    incident::{Incident, remarks},
    log::Phase,
};
use crate::activity::Activity::{self, *};

const ABORT: Activity<'_> = ServiceExited("db", Signal(6));
const RUST: &str =
    "thread 'main' panicked at src/main.rs:3:5:\nno quorum\nnote: run with `RUST_BACKTRACE=1`";
const GO: &str = "panic: no quorum\ngoroutine 1 [running]:\nmain.main()\n /src/main.go:4 +0x25";
const PYTHON: &str = "Traceback (most recent call last):\n  File \"a.py\", line 1, in <module>\n    f()\nKeyError: 1";

/// The activities are 100 ms apart.
fn detect(keys: &str, activities: &[Activity<'_>]) -> Vec<Incident> {
    detect_during(ExpectedEnds::None, keys, activities)
}

fn detector(keys: &str) -> IncidentDetector {
    let text = format!(
        "machines.a.services.db.command = ['db']\n[workload]\nkind = 'set'\nclient = 'etcd'\n{keys}"
    );
    let topology = Topology::parse(&text, "t.toml".as_ref()).unwrap();
    let mut detector = IncidentDetector::new(&topology);
    detector.log.phase = Phase::Clients;
    detector.machine("a").programs.insert("db".to_owned());
    detector
}

fn detect_during(ends: ExpectedEnds, keys: &str, activities: &[Activity<'_>]) -> Vec<Incident> {
    let mut detector = detector(keys);
    detector.expect_ends(Duration::ZERO, "a", ends);
    feed(&mut detector, activities);
    detector.log.incidents
}

fn feed(detector: &mut IncidentDetector, activities: &[Activity<'_>]) {
    for (activity, step) in activities.iter().zip(0..) {
        detector.observe(Duration::from_millis(100 * step), "a", *activity);
    }
    detector.settle_all();
}

/// `expected` has the kinds, with `!` after those that fail the run.
#[track_caller]
fn check(keys: &str, activities: &[Activity<'_>], expected: &str) {
    let found = detect(keys, activities).into_iter();
    let found =
        found.map(|found| format!("{:?}{}", found.kind, if found.fails { "!" } else { "" }));
    assert_eq!(Vec::from_iter(found).join(" "), expected, "{activities:?}");
}

fn ending(output: &str, status: ExitStatus) -> Vec<Activity<'_>> {
    let lines = output.lines().map(|line| ServiceLine("db", line));
    lines.chain([ServiceExited("db", status)]).collect()
}

fn console(text: &str) -> Vec<Activity<'_>> {
    text.lines().map(str::trim_start).map(ConsoleLine).collect()
}

#[test]
fn a_crash_report_is_awaited_until_its_service_ends_or_it_is_old() {
    let (mut detector, now) = (detector(""), Duration::ZERO);
    for (activity, is_awaited) in [
        (ServiceLine("db", "ready"), false),
        (ServiceLine("db", "=== REDIS BUG REPORT START"), true),
        (ABORT, false),
    ] {
        detector.observe(now, "a", activity);
        assert_eq!(detector.awaits_crash(now), is_awaited);
        assert!(!detector.awaits_crash(Duration::from_secs(16)));
    }
}

#[test]
fn a_known_failure_excuses_only_a_crash_soon_after_it_on_its_machine() {
    for (machine, seconds, fails) in [("a", 1, false), ("a", 11, true), ("b", 1, true)] {
        let mut detector = detector("");
        detector.note_known_failure(Duration::ZERO, machine);
        detector.observe(Duration::from_secs(seconds), "a", ABORT);
        detector.settle(Duration::MAX);
        assert_eq!(
            detector.log.incidents[0].fails, fails,
            "{machine}, {seconds}"
        );
    }
}

#[test]
fn a_crash_under_a_tracer_fails_only_if_it_recurs_without_it() {
    let (kill, start) = (Killing("db"), ServiceStarting("db"));
    check("", &[Tracing, start, ABORT], "Crash");
    check("", &[Tracing, Traced, ABORT, start, ABORT], "Crash Crash!");
    check("", &[Tracing, Traced, kill, start, ABORT], "Crash!");
    check("", &[Tracing, Tracing, Traced, kill, start, ABORT], "Crash");
    check("", &[ABORT, Tracing], "Crash!");
    let (keys, line) = ("forbidden_logs = ['EINTR']", ServiceLine("db", "EINTR"));
    let killed = ServiceExited("db", Signal(9));
    check(keys, &[Tracing, Traced, kill, line], "ForbiddenLog");
    check(
        keys,
        &[Tracing, Traced, kill, killed, line],
        "ForbiddenLog!",
    );
    let end = ending(PYTHON, Code(1));
    for (between, fails) in [(&[start][..], false), (&[Traced, start], true)] {
        let mut detector = detector("");
        detector.machine("a").startups.set_port("db", Some(80));
        feed(
            &mut detector,
            &[&[Tracing, start][..], &end, between, &end].concat(),
        );
        assert_eq!(detector.log.incidents.iter().any(|it| it.fails), fails);
    }
}

#[test]
fn crashes_differ_from_deliberate_exits() {
    let java = "Exception in thread \"main\" java.lang.Error\n        at A.main(A.java:3)";
    for (output, status, expected) in [
        ("", Code(0), ""),
        ("", Signal(11), "Crash!"),
        ("Aborted", Code(134), "Crash!"),
        ("", Signal(9), "Exit"),
        ("", Code(101), "Exit"),
        ("", Code(255), "Exit"),
        (RUST, Code(101), "Crash!"),
        (RUST, Code(1), "Crash!"),
        (RUST, Code(0), "Crash!"),
        (RUST, Signal(15), "Panic Exit"),
        (&format!("{RUST}\nlost the quorum"), Code(1), "Panic Exit"),
        (GO, Code(2), "Crash!"),
        (&format!("http: {GO}"), Code(2), "Exit"),
        ("fatal error: lost the quorum", Code(2), "Exit"),
        (PYTHON, Code(1), "Crash!"),
        (&format!("{PYTHON}\nexiting"), Code(1), "Exit"),
        (&PYTHON.replace("<module>", "serve"), Code(1), "Exit"),
        (java, Code(1), "Crash!"),
        ("Error: x\nNode.js v20.1.0", Code(1), "Crash!"),
        (
            "memory allocation of 8 bytes failed",
            Signal(6),
            "OutOfMemory",
        ),
        ("java -XX:+ExitOnOutOfMemoryError", Code(1), "Exit"),
    ] {
        check("", &ending(output, status), expected);
    }
}

#[test]
fn a_panic_that_the_service_survives_is_listed() {
    let panic = ServiceLine("db", "thread 'sync' panicked at src/log.rs:3:5:");
    let listed = "db on a logged a panic 2 times (forbidden_logs makes that a failure)";
    assert_eq!(remarks(&detect("", &[panic, panic])), [listed]);
    check(
        "",
        &console("db[7]: http: panic serving [::1]:9: nil"),
        "Panic",
    );
    check("", &[Damaging, panic], "");
}

#[test]
fn a_long_report_keeps_its_beginning() {
    let output = GO.to_owned() + &"\nmain.f()".repeat(1000);
    let lines = &detect("", &ending(&output, Code(2)))[0].lines;
    assert_eq!((lines[0].as_str(), lines.len()), ("panic: no quorum", 17));
}

#[test]
fn the_topology_decides_about_exits_but_not_about_crashes() {
    let exit = ServiceExited("db", Code(1));
    check("exits = 'failure'", &[exit], "Exit!");
    check("exits.db = 'expected'", &[exit, ABORT], "Crash!");
    check("exits = 'expected'", &ending(PYTHON, Code(1)), "");
    check("", &[PoweredOff], "Exit");
    let listed = remarks(&detect("", &[exit, exit, ABORT]));
    assert_eq!(listed, ["db on a exited by itself 2 times (exit code 1)"]);
}

#[test]
fn only_a_kill_damage_or_a_full_disk_explain_an_end() {
    let (kill, killed) = (Killing("db.service"), ServiceExited("db", Code(137)));
    check("exits = 'failure'", &[kill, killed], "");
    check("", &[kill, ABORT], "");
    check("", &[kill, killed, ABORT], "Crash!");
    check("", &[kill, ServiceStarting("db"), ABORT], "Crash!");
    let stopped = ConsoleLine("systemd[1]: db.service: Deactivated successfully.");
    check("", &[kill, stopped, ABORT], "Crash!");
    check("", &[Killing("proxy.service"), ABORT], "Crash!");
    check("", &[Damaging, Connected, ABORT], "");
    check("", &[ABORT, Damaging], "Crash!");
    check("", &[LosingPower, Connected, ABORT], "Crash!");
    check("", &[FillingDisk, ABORT, DisksFreed, ABORT], "");
    let later = [
        &[FillingDisk, DisksFreed][..],
        &[ConsoleLine(""); 400],
        &[ABORT],
    ];
    check("", &later.concat(), "Crash!");
}

#[test]
fn units_are_followed_in_the_journal() {
    let abort = "systemd[1]: db.service: Main process exited, code=dumped, status=6/ABRT";
    let watchdog = format!("systemd[1]: db.service: Watchdog timeout (limit 3s)!\n{abort}");
    for (journal, expected) in [
        (abort, "Crash!"),
        (&abort.replace("db", "systemd-journald"), ""),
        (&watchdog, "Exit"),
        (&watchdog.replace("timeout", "request"), "Exit"),
        (
            "systemd[1]: db.service: Control process exited, code=exited, status=1/FAILURE",
            "",
        ),
    ] {
        check("", &console(journal), expected);
    }
    let journal =
        "systemd[1]: db.service: Main process exited, code=exited, status=2/INVALIDARGUMENT
                   server[7]: panic: late
                   server[9]: starting";
    let explanation = [
        "db.service on a crashed at 0.0 s (exit code 2, after a panic); its last lines:",
        "  server[7]: panic: late",
    ];
    assert_eq!(detect("", &console(journal))[0].explanation(), explanation);
}

#[test]
fn the_kernel_reports_crashes_that_a_service_survives() {
    let line = "[  9.1] mvm-ci: fatal signal 6 in 0::/: db";
    let report = ConsoleLine(line);
    let explanation = [
        "process db on a crashed at 0.1 s (killed by signal 6, SIGABRT); its last lines:",
        "  db: bad page",
    ];
    let found = detect("", &[ServiceLine("db", "bad page"), report]);
    assert_eq!(found[0].explanation(), explanation);
    let found = detect("", &[ServiceLine("web", "hello"), report]);
    assert!(!found[0].explanation()[0].contains("its last lines"));
    check("", &[report, ABORT], "Crash!");
    check("", &[ABORT, report], "Crash!");
    check("", &[report, Killing("db.service")], "Crash!");
    check("", &[Killing("db.service"), report], "");
    check("", &[Damaging, report], "");
    check(
        "exits.db = 'expected'",
        &console(&line.replace("db", "worker")),
        "",
    );
    check(
        "exits = 'failure'",
        &console(&line.replace("db", "check")),
        "Exit",
    );
    let lines = [
        ServiceLine("db", "std::bad_alloc"),
        report,
        ServiceLine("web", "GET /"),
    ];
    check("", &lines, "OutOfMemory");
    check("", &console(&line.replace('6', "3")), "");

    let of = |unit| format!("mvm-ci: fatal signal 6 in 0::/system.slice/{unit}.service: db");
    check("", &console(&of("db")), "Crash!");
    check("", &console(&of("mvm-agent")), "Crash!");
    check("", &console(&of("systemd-journald")), "");
    let watchdog = of("db") + "\nsystemd[1]: db.service: Watchdog timeout (limit 3s)!";
    check("", &console(&watchdog), "");
    let exit = "\nsystemd[1]: db.service: Main process exited, code=exited, status=1/FAILURE";
    check("", &console(&(watchdog + exit)), "Exit");
    let (line, lag) = (of("db"), [ConsoleLine(""); 100]);
    check(
        "",
        &[&[Killing("db.service")][..], &lag, &console(&line)].concat(),
        "",
    );
}

#[test]
fn a_silent_unit_does_not_get_the_report_of_another() {
    let journal = "db[7]: Node.js v20.1.0
        systemd[1]: web.service: Main process exited, code=exited, status=1/FAILURE
        systemd[1]: db.service: Main process exited, code=exited, status=1/FAILURE";
    check("exits.db = 'expected'", &console(journal), "Exit");
}

#[test]
fn trouble_hides_its_consequences() {
    let memory = ConsoleLine("[    9.1] Out of memory: Killed process 90 (db)");
    check("", &[ABORT, memory, ABORT], "OutOfMemory");
    check(
        "",
        &[ConsoleLine("kernel: Oops: 0002 [#1] SMP"), PoweredOff],
        "Kernel",
    );
    check("", &[Lost("stopped"), ABORT], "Machine");
    check(
        "",
        &console("db[7]: Out of memory\n[ 9.1] INFO: task db:7 blocked"),
        "",
    );
}

#[test]
fn forbidden_lines_are_found_in_services_and_the_journal() {
    let keys = "forbidden_logs = ['^FATAL']";
    check(keys, &[ServiceLine("db", "not FATAL")], "");
    check(keys, &[ServiceLine("db", "FATAL: x"); 2], "ForbiddenLog!");
    check(keys, &console("db[7]: FATAL: x"), "ForbiddenLog!");
}

#[test]
fn an_operator_fault_explains_exits_and_only_a_removal_explains_crashes() {
    let worker = ConsoleLine("[  9.1] mvm-ci: fatal signal 6 in 0::/: db");
    for (ends, expected) in [
        (ExpectedEnds::None, [true, true, true]),
        (ExpectedEnds::Exits, [false, true, true]),
        (ExpectedEnds::LateExits, [false, true, true]),
        (ExpectedEnds::All, [false, false, false]),
    ] {
        let fails = [ServiceExited("db", Code(1)), ABORT, worker].map(|end| {
            let found = detect_during(ends, "exits = 'failure'", &[end]);
            found.iter().any(|incident| incident.fails)
        });
        assert_eq!(fails, expected);
    }
}

const EXPECTED: &str = "expected_crashes = ['^Need to abort', 'no quorum']";
const REASON: Activity<'_> = ServiceLine("db", "Need to abort");

#[test]
fn an_expected_crash_of_a_service_is_only_listed() {
    let listed = "db on a exited by itself 2 times (killed by signal 6, SIGABRT, excused by expected_crashes)";
    assert_eq!(
        remarks(&detect(EXPECTED, &[REASON, ABORT, REASON, ABORT])),
        [listed]
    );
    check(EXPECTED, &[REASON, ABORT, ABORT], "Crash Crash!");
    check(EXPECTED, &[ABORT, REASON], "Crash!");
    check(
        EXPECTED,
        &[REASON, ServiceExited("db", Code(0)), ABORT],
        "Crash!",
    );
    check(EXPECTED, &[REASON, Connected, ABORT], "Crash!");
    check(
        EXPECTED,
        &[REASON, ServiceExited("web", Signal(6))],
        "Crash!",
    );
    check(EXPECTED, &ending(RUST, Code(101)), "Crash");
    for (start, lines, status, expected) in [
        ("Need to abort", 49, Signal(6), "Crash"),
        ("Need to abort", 50, Signal(6), "Crash!"),
        (GO, 1000, Code(2), "Crash"),
    ] {
        let output = start.to_owned() + &"\nmain.f()".repeat(lines);
        check(EXPECTED, &ending(&output, status), expected);
    }
}

#[test]
fn an_expected_crash_that_is_seen_twice_counts_once() {
    let report = ConsoleLine("[  9.1] mvm-ci: fatal signal 6 in 0::/: db");
    for (first, second) in [(report, ABORT), (ABORT, report)] {
        for steps in [0, 100] {
            let mut activities = vec![REASON, first];
            activities.extend(std::iter::repeat_n(ConsoleLine(""), steps));
            activities.push(second);
            check(EXPECTED, &activities, "Crash");
            activities.extend([ConsoleLine(""); 20]);
            activities.push(report);
            check(EXPECTED, &activities, "Crash Crash!");
        }
    }
    check(EXPECTED, &[REASON, report, report], "Crash Crash!");
    check(
        EXPECTED,
        &[REASON, ServiceExited("db", Code(0)), report],
        "Crash",
    );
}

#[test]
fn an_expected_crash_of_a_unit_needs_a_line_of_the_same_life() {
    let abort = "systemd[1]: db.service: Main process exited, code=dumped, status=6/ABRT";
    let report = "mvm-ci: fatal signal 6 in 0::/system.slice/db.service: db";
    let stop = "systemd[1]: db.service: Deactivated successfully.";
    let (ready, reason) = ("db[7]: ready", "db[7]: Need to abort");
    let memory = "[    9.1] Out of memory: Killed process 90 (db)";
    let lag = "\n".repeat(200);
    let lag = lag.as_str();
    for (journal, expected) in [
        (vec![reason, "db[8]: parent is gone", abort], "Crash"),
        (vec![reason, report, lag, abort], "Crash"),
        (vec![ready, report, abort, lag, reason], "Crash"),
        (vec!["sh[7]: Need to abort", abort], "Crash"),
        (vec![ready, "web[8]: Need to abort", abort], "Crash!"),
        (vec![ready, abort, lag, memory], "Crash! OutOfMemory"),
        (vec![abort, reason, abort], "Crash Crash!"),
        (vec![ready, stop, reason, abort], "Crash!"),
        (vec![ready, abort, lag, "db[9]: Need to abort"], "Crash!"),
    ] {
        check(EXPECTED, &console(&journal.join("\n")), expected);
    }
}

#[test]
fn test_commands_may_kill_a_container_but_its_other_errors_fail() {
    let text = "machines.a.image = 'a:1'\nworkload.kind = 'commands'";
    let topology = Topology::parse(text, "t.toml".as_ref()).unwrap();
    for (status, fails) in [(Signal(9), false), (Code(137), false), (Code(1), true)] {
        let mut detector = IncidentDetector::new(&topology);
        detector.log.phase = Phase::Commands;
        detector.observe(Duration::ZERO, "a", ServiceExited("main", status));
        detector.settle(Duration::MAX);
        assert_eq!(
            detector.log.incidents[0].as_violation("a").is_some(),
            fails,
            "{status}"
        );
    }
}

#[test]
fn with_test_commands_the_crash_of_any_program_fails_unless_it_is_excused() {
    let crash = ConsoleLine("[    9.1] mvm-ci: fatal signal 11 in 0::/: store");
    let quit = ConsoleLine("[    9.1] mvm-ci: fatal signal 3 in 0::/: store");
    for (keys, activities, fails) in [
        ("", vec![crash], true),
        ("", vec![crash, Killing("db")], true),
        ("", vec![quit], false),
        ("", vec![Killing("db"), crash, Killing("db")], false),
        ("", vec![Stopping("db"), crash], false),
        ("", vec![ShuttingDown, crash], false),
        ("", vec![MemoryTaken(100), crash], false),
        ("", vec![FillingDisk, crash], false),
        ("exits = 'expected'", vec![crash], false),
        ("expected_crashes = ['on purpose']", vec![crash], false),
        ("expected_crashes = ['other']", vec![crash], true),
    ] {
        for phase in [Phase::Commands, Phase::Setup, Phase::Clients] {
            let mut detector = detector(keys);
            (detector.log.phase, detector.is_set_up) = (phase, phase == Phase::Setup);
            detector.note_command_line(Duration::ZERO, "a", "first_x", "on purpose");
            feed(&mut detector, &activities);
            let has_failed = detector.log.incidents.iter().any(|it| it.fails);
            let expected = fails && phase != Phase::Clients;
            assert_eq!(has_failed, expected, "{keys} {activities:?}");
        }
    }
}

const MEMORY: Activity<'_> = ConsoleLine("[    9.1] Out of memory: Killed process 90 (db)");
const REFUSED: &str = "panic: dial tcp 10.0.0.1:80: connect: connection refused";

#[test]
fn a_requested_stop_explains_exits_but_no_crash() {
    for stop in [Stopping("db.service"), ShuttingDown] {
        for (output, status, expected) in [
            ("", Code(1), ""),
            ("", Signal(9), ""),
            (PYTHON, Code(1), ""),
            ("", Signal(11), "Crash!"),
            (GO, Code(2), "Crash!"),
        ] {
            let activities = [vec![stop], ending(output, status), vec![Connected]];
            check("exits = 'failure'", &activities.concat(), expected);
        }
    }
}

#[test]
fn the_report_of_a_handler_makes_an_error_a_crash() {
    for (line, expected) in [
        ("mysqld got signal 11 ;", "Crash!"),
        ("# Redis 7.0.15 crashed by signal: 11, si_code: 1", "Crash!"),
        ("*** SIGSEGV (@0x0) received by PID 7", "Crash!"),
        (
            "# A fatal error has been detected by the Java Runtime Environment:",
            "Crash!",
        ),
        ("caught SIGSEGV, dumping registers", "Crash!"),
        ("registered a crash handler for SIGSEGV", "Exit"),
        ("got signal 15", "Exit"),
        ("worker got signal 9", "Exit"),
        ("fatal: child 7 was terminated by signal 6", "Exit"),
        ("installed a crash handler for SIGSEGV", "Exit"),
    ] {
        let output = line.to_owned() + &"\nframe".repeat(20);
        check("", &ending(&output, Code(2)), expected);
        check("", &ending(&output, Code(0)), "");
        check(
            "",
            &ending(&(output + &"\nserved".repeat(200)), Code(2)),
            "Exit",
        );
    }
    check(
        EXPECTED,
        &ending("Need to abort\ngot signal 6", Code(2)),
        "Crash",
    );
}

#[test]
fn an_end_before_a_restarted_service_listens_is_an_exit_if_it_then_starts() {
    // The service ends at each `e`, and is seen to listen at each `l`.
    for (output, port, course, fails) in [
        (PYTHON, Some(80), "eel", false),
        (PYTHON, Some(80), "ee", true),
        (PYTHON, Some(80), "le", true),
        (PYTHON, None, "e", false),
        (PYTHON, None, "........e", true),
        (REFUSED, Some(80), "eele", false),
        (REFUSED, Some(80), "l.....e", true),
        (REFUSED, None, "........e", false),
        ("panic: unreachable", Some(80), "el", true),
        ("panic: torn log", Some(80), "el", true),
    ] {
        let mut detector = detector("");
        detector.machine("a").startups.set_port("db", port);
        detector.observe(Duration::ZERO, "a", Connected);
        for (event, step) in course.chars().zip(1..) {
            let now = Duration::from_secs(2 * step);
            if event == 'l' {
                detector.machine("a").startups.note_ports(now, &[80]);
            }
            for activity in ending(output, Code(2)).into_iter().filter(|_| event == 'e') {
                detector.observe(now, "a", activity);
            }
        }
        detector.settle_all();
        assert_eq!(
            detector.log.incidents.iter().any(|it| it.fails),
            fails,
            "{output} {course}"
        );
    }
}

#[test]
fn only_a_life_from_a_restart_to_an_unexplained_failure_is_measured() {
    let (start, exit) = (ServiceStarting("db"), ServiceExited("db", Code(1)));
    for (activities, seconds) in [
        (&[exit][..], None),
        (&[start, ConsoleLine(""), exit], Some(2)),
        (&[start, exit, start, Killing("db"), exit], Some(1)),
        (&[start, Stopping("db"), exit], None),
    ] {
        let mut detector = detector("");
        for (activity, step) in activities.iter().zip(0..) {
            detector.observe(Duration::from_secs(step), "a", *activity);
        }
        let life = detector.machine("a").startups.failed_life("db");
        assert_eq!(life, seconds.map(Duration::from_secs), "{activities:?}");
    }
}

#[test]
fn rules_and_pressure_decide_about_a_lack_of_memory() {
    let killed = ServiceExited("db", Signal(9));
    let allowed = "exits = 'failure'\n[verdict]\nallow.out-of-memory = true";
    check(allowed, &[MEMORY, killed, ABORT], "OutOfMemory Crash!");
    check(
        "[verdict]\ndeny.out-of-memory = true",
        &[MEMORY],
        "OutOfMemory!",
    );
    check("", &[MemoryTaken(64), MEMORY, killed, ABORT], "Crash!");
}

#[test]
fn the_phase_decides_what_is_evidence() {
    let terminated = ServiceExited("db", Signal(15));
    for (phase, rules, activities, expected) in [
        (Phase::Script, "", vec![terminated, PoweredOff], "passed"),
        (Phase::Script, "", vec![ABORT], "passed crash"),
        (
            Phase::Script,
            "deny.crash = true",
            vec![ABORT],
            "failed crash",
        ),
        (Phase::Setup, "", vec![ABORT], "passed"),
        (Phase::Setup, "", vec![MEMORY], "unknown out-of-memory"),
        (
            Phase::Clients,
            "allow.crash = ['db']",
            vec![ABORT],
            "passed crash",
        ),
        (
            Phase::Clients,
            "deny.exit = true",
            vec![terminated],
            "failed exit",
        ),
        (
            Phase::Containers,
            "",
            ending(PYTHON, Code(1)),
            "passed exit",
        ),
        (Phase::Containers, "", ending("", Code(139)), "failed crash"),
    ] {
        let mut detector = detector(&format!("[verdict]\n{rules}"));
        detector.log.phase = phase;
        feed(&mut detector, &activities);
        detector.log.enter(Phase::Script, |_| false);
        let evidence = detector.log.evidence();
        let conclusion = mvm_verdict::decide(&evidence, &detector.log.policy, Default::default());
        let mut words = vec![conclusion.verdict().word()];
        words.extend(evidence.iter().map(|it| it.code.name()));
        assert_eq!(words.join(" "), expected, "{activities:?}");
    }
}

#[test]
fn a_slow_dump_neither_doubles_nor_hides_a_crash() {
    let mut dump = console("mvm-ci: dump begins\nmvm-ci: fatal signal 6 in 0::/: db");
    dump.extend([ConsoleLine(""); 30]);
    let end = ConsoleLine("mvm-ci: dump ends 0");
    for rest in [
        &[end, ABORT][..],
        &[ABORT, end],
        &[Killing("db"), ABORT, end],
        &[LosingPower],
    ] {
        check(
            "forbidden_logs = ['dump']",
            &[&dump, rest].concat(),
            "Crash!",
        );
    }
}

#[test]
fn buffered_lines_neither_displace_an_excuse_nor_are_one() {
    let mut dump = console("mvm-ci: dump begins");
    dump.extend([ServiceLine("db", "old [buffered]"); 60]);
    dump.extend([ConsoleLine("mvm-ci: dump ends 0"), ABORT]);
    let announced = [&[ServiceLine("db", "on purpose")], &dump[..]].concat();
    check("expected_crashes = ['on purpose']", &announced, "Crash");
    check("expected_crashes = ['old']", &dump, "Crash!");
    check("forbidden_logs = ['old$']", &dump[..2], "ForbiddenLog!");
}

#[test]
fn the_core_is_that_of_the_crash_that_counts() {
    let mut detector = detector("expected_crashes = ['on purpose']");
    let mut activities = vec![ServiceLine("db", "on purpose")];
    for end in [
        "mvm-ci: dump ends 0",
        "mvm-ci: dump ends 1",
        "mvm-ci: dump ends 2",
    ] {
        activities.extend([ConsoleLine("mvm-ci: dump begins"), ConsoleLine(end), ABORT]);
        activities.extend([ServiceLine("db", "ready"); 20]);
    }
    feed(&mut detector, &activities);
    let (log, scope) = (&detector.log, mvm_verdict::Scope::Whole);
    let conclusion = mvm_verdict::decide(&log.evidence(), &log.policy, scope);
    assert_eq!(detector.first_core(&conclusion), Some(("a".to_owned(), 1)));
}
