//! The released interface of `mvm-check`. The implementation is in `mvm-check-core`, and that of
//! [`queue`] in `mvm-queue-check`.

#![forbid(unsafe_code)]

pub mod checkers;

/// Histories of any system: the invocations and completions of its clients, in Jepsen's terms.
pub mod operations {
    pub use mvm_check_core::operations::{
        Builder, CutOff, Event, FailedCas, Function, History, HistoryLimits, Keys, Kind, Operation,
        Outcome, PairError, ReadError, ReadOptions, Value, read, read_with,
    };
}

/// The workload and the checker of mvm-ci's own job queue.
pub mod queue {
    pub use mvm_queue_check::{
        Action, Ask, At, AttemptSeen, Claim, Class, Consistency, Drained, Ended, Ends, Event,
        FORMAT_VERSION, Fault, FinalState, History, HistoryError, Invariant, JobId, JobSeen, Next,
        NodeId, Operation, OperationId, Phase, Plan, Process, Recorder, Rules, Target, Token, Told,
        Violation, judge, run,
    };

    /// A client of the node's HTTP interface.
    pub mod http {
        pub use mvm_queue_check::http::{PAGE, Request, Wire, ask, request, told};
    }
}

#[doc(no_inline)]
pub use self::queue::{
    Action, Ask, At, AttemptSeen, Claim, Class, Consistency, Drained, Ended, Ends, Event,
    FORMAT_VERSION, Fault, FinalState, History, HistoryError, Invariant, JobId, JobSeen, Next,
    NodeId, Operation, OperationId, Phase, Plan, Process, Recorder, Rules, Target, Token, Told,
    Violation, http, judge, run,
};
