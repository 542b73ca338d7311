//! The policy's table. `docs/verdicts.md` is printed from it.

use crate::row::{Effect, Trait, codes};

codes! {
    // Harm
    LostData "lost-data" Failed [Fixed]
        "Acknowledged data is gone after the recovery."
        "Fix the system, or leave out the faults that it does not claim to survive."
    Anomaly "anomaly" Failed [Fixed]
        "No correct system produces the history."
        "Fix the system, or set the `consistency` that it claims."
    Property "property" Failed []
        "A program's assertion or a test command failed."
        "Fix the system, or allow the property by its name."
    Crash "crash" Failed [RemarkInScripts]
        "A service ended by a crash signal, a panic or an uncaught exception that no fault \
         explains."
        "Read its log. `expected_crashes` allows only the crashes that follow a given line."
    ForbiddenLog "forbidden-log" Failed [RemarkInScripts]
        "A line matched `forbidden_logs`."
        "Fix its cause, or narrow the pattern."
    Assertion "assertion" Failed [Fixed]
        "A check of the test did not hold."
        "Fix the system or the test."
    Timeout "timeout" Failed [Fixed, Unavailability]
        "A wait of the test reached its time limit."
        "If the system is only slow, raise that limit."
    NoRecovery "no-recovery" Failed [Fixed, Unavailability]
        "The system did not serve its clients again after the faults."
        "If it is only slow, raise `recovery` in `[faults]`."
    MemberDown "member-down" Failed [Unavailability]
        "A current, undamaged member was ready before the faults, and is not after the recovery."
        "Read its log. Allow it for members that need an operator."
    StreamGap "stream-gap" Failed []
        "A stream no longer has acknowledged events, and no named operation ran that could remove \
         them."
        "If the system has a retention limit, allow it. That declares the retention."

    // Doubts
    WrongServer "wrong-server" Unknown [Fixed, ExcusesAll]
        "Clients reached a server or a data set other than the one under test."
        "Correct `servers` or `port` in `[workload]`."
    ClientError "client-error" Unknown [Fixed, ExcusesAll]
        "A client broke the protocol, or the history cannot be trusted for another reason."
        "Fix the client as the message says."
    ModelDisagrees "model-disagrees" Unknown [Fixed, ExcusesAll]
        "One client, alone and before any fault, got a result that your model or checker rejects."
        "Compare the two results, and fix the model, the client or the system."
    OutOfMemory "out-of-memory" Unknown [RemarkInScripts, ExcusesLater]
        "A machine or a process ran out of memory, without a fault that took it away."
        "Raise `memory_mib`. Deny it to test for leaks."
    OutOfSpace "out-of-space" Unknown [RemarkInScripts, ExcusesLater]
        "A container ran out of disk space."
        "Raise `data_disk_mib`, or the size of its tmpfs."
    KernelCrash "kernel-crash" Unknown [RemarkInScripts, ExcusesLater, Spoils]
        "A guest's kernel had an oops or a panic."
        "Read its console log. If it happens again, use another kernel."
    MachineLost "machine-lost" Unknown [Fixed, ExcusesLater, Spoils]
        "QEMU died, or stopped the guest."
        "Check the host's memory and kernel log. If KVM fails, use `--accelerator tcg`."
    NotStarted "not-started" Unknown [Fixed, ExcusesLater]
        "A machine that a script started in the background did not come up."
        "Correct the cause that the message names."
    VolumeLimit "volume-limit" Unknown [ExcusesAll]
        "A program needed something that volumes lack between machines, so the run could not have \
         failed."
        "Avoid that use of the volume. If it does not matter, allow it; failures then count."
    NotReproduced "not-reproduced" Unknown [Fixed, ExcusesAll]
        "A failure in a branch of a deterministic hunt did not recur in its replay from the \
         start."
        "Look for input from outside the lab, or report a bug of mvm-ci."
    InputMissing "input-missing" Unknown [Fixed, ExcusesAll]
        "A client needed a file that is not among the recorded inputs, or that has changed."
        "Use today's files with `--test DIR`, or let a pack read the host's with `--trust`."
    CommandFiles "command-files" Remark [ExcusesLater]
        "A fault that loses files hit a container with test commands, because it had no other \
         target."
        "If the commands sync their files or keep none, name the container with `--servers`."
    Traced "traced" Remark [ExcusesAll]
        "A service crashed or logged an error while the lab traced it, which delays its calls."
        "See whether it recurs with `aim = false` in `[faults]`. Allow it to count such failures."
    HostStarved "host-starved" Remark [ExcusesTimeouts]
        "Machines waited for the host's CPUs during much of a wait."
        "Use a quieter host, or a longer time limit."
    MachineBusy "machine-busy" Remark [ExcusesTimeouts]
        "A machine computed during nearly all of a wait."
        "Unless its server spins, use fewer clients or a longer time limit."
    CatchingUp "catching-up" Remark [ExcusesUnavailability]
        "A member that is not ready still runs, and may only need more time."
        "Raise `recovery` in `[faults]`."
    NeedsMember "needs-member" Remark [ExcusesUnavailability]
        "The system may need a member that the lab damaged, or cannot start."
        "Damage only members that the system can lose, and run servers as services or units."
    ClientStalled "client-stalled" Remark [ExcusesUnavailability]
        "A client hangs while it connects, or has never received anything."
        "Fix the client as the message says."

    // Errors
    Interrupted "interrupted" Interrupted [Fixed, ExcusesAll]
        "A signal stopped the test."
        "Run it again."
    HostUnfit "host-unfit" Unfit [Fixed]
        "The host lacks something that the test needs."
        "Run `mvm-ci doctor`."
    MissingShard "missing-shard" Unknown [Fixed]
        "A shard is missing or incomplete, or belongs to another hunt."
        "Run that shard again."
    TestError "test-error" Unknown [Fixed]
        "A script, client, command or setting of the test did not work."
        "Correct the test as the message says."
    NotReady "not-ready" Unknown [Fixed]
        "The system did not become ready before the faults."
        "Read its logs. If it is only slow, raise `setup` in `[workload]`."
    LabError "lab-error" Unknown [Fixed, Spoils]
        "An operation of the lab failed."
        "Run `mvm-ci doctor`. If it happens again, report a bug of mvm-ci."
    ReplayDiverged "replay-diverged" Unknown [Fixed]
        "A deterministic replay took another course than its original."
        "Restore the inputs that the message names, or start a new hunt."

    // Gaps
    Unchecked "unchecked" Unknown [Fixed]
        "A check or the final reads could not be completed."
        "Follow the message. Shorter runs (`--for`) are easier to check."
    NothingTested "nothing-tested" Unknown []
        "The run could not have failed: it used no machine, or nothing that it checks has \
         happened."
        "Follow the message."
    TestNotRun "test-not-run" Unknown []
        "A test that a script defines, or a test command, never ran to its end."
        "Call it or remove it."
    WorkloadNotRun "workload-not-run" Unknown []
        "The test has a workload, and did not run it to a verdict."
        "Call `workload.run()` in a script, or `run_workload` in Rust."
    DamageNotApplied "damage-not-applied" Unknown []
        "Damage to files waited for a start of the machine that never came."
        "Start the machine after the damage."
    Unobserved "unobserved" Unknown []
        "The lab could not read a journal or an assertion, so it may have missed harm."
        "Follow the message."
    MissingOperation "missing-operation" Unknown [OfHunt]
        "An operation or a kind of test command never succeeded."
        "Run for longer. A client answers `unsupported` to operations that it lacks."
    MissingFault "missing-fault" Unknown [OfHunt]
        "A fault that was asked for never happened, or could have no effect."
        "Run for longer, or remove the kind from `--faults`."
    HiddenLoss "hidden-loss" Unknown [OfHunt]
        "Data is missing, and operations with unknown outcomes may or may not have removed it."
        "Hunt (`--for`) for longer: some episodes remove nothing before the final reads."
    UnreachedProperty "unreached-property" Unknown [OfHunt]
        "No episode of a hunt reached a property."
        "Hunt for longer or with other faults, or allow the property by its name."

    // Remarks
    Exit "exit" Remark []
        "A service exited with an error that no fault explains, or a guest powered off."
        "Deny it if the system must never do that."
    Panic "panic" Remark []
        "A service logged a panic, as of one thread, and did not crash."
        "Deny it if the system must never do that."
    ExpectedCrash "expected-crash" Remark []
        "A crash followed a line of `expected_crashes`, or an allowed property's violation."
        "None is needed."
    Symptom "symptom" Remark []
        "A container became ready, but showed a sign of trouble."
        "Read its log."
    PartialCoverage "partial-coverage" Remark []
        "The run left out something that was not asked for by name."
        "Deny it to demand that too."
    EpisodeRepeated "episode-repeated" Remark []
        "The lab spoiled an episode, and the hunt ran it again."
        "If it is frequent, read that episode's report."
    Note "note" Remark [Fixed]
        "A fact or a hint that helps to read the verdict."
        "None is needed."
}

impl Code {
    /// Returns the name in topologies and outputs.
    pub const fn name(self) -> &'static str {
        self.row().name
    }

    /// Returns the code with this name.
    pub fn named(name: &str) -> Option<Code> {
        Code::ALL.iter().copied().find(|code| code.name() == name)
    }

    /// Returns one sentence that says what was seen.
    pub const fn cause(self) -> &'static str {
        self.row().cause
    }

    /// Returns what a user can do about it.
    pub const fn remedy(self) -> &'static str {
        self.row().remedy
    }

    /// Returns whether it blames the system under test.
    pub fn is_harm(self) -> bool {
        self.row().effect == Effect::Failed
    }

    /// Returns whether a topology may allow or deny it.
    pub fn is_configurable(self) -> bool {
        !self.has(Trait::Fixed)
    }

    pub(crate) fn has(self, rule: Trait) -> bool {
        self.row().traits.contains(&rule)
    }
}
