//! Checkers for histories of any system. Each decides valid, invalid or unknown, within limits of
//! time and memory. Begin with [`analyze`].

mod analysis;
mod check;
mod models;
mod online;
mod verdict;

pub use mvm_check_core::checkers::{
    AnalysisError, CheckError, DataModel, Doubt, Level, Limits, NameError, OnlineError, Settings,
    Validity,
};

pub use self::{
    analysis::{Analysis, analyze},
    check::{Options, check},
    models::{Consistency, ConsistencyLevel, Model, WorkloadKind},
    online::Online,
    verdict::{Finding, Verdict},
};
