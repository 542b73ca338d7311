//! Conversions between released workload kinds and data models.

use mvm_check::checkers::{DataModel, Options, Settings, WorkloadKind};

pub(crate) fn model_of(kind: WorkloadKind) -> DataModel {
    Settings::from(Options::new(kind.into())).model
}

pub(crate) fn kind_of(model: DataModel) -> Option<WorkloadKind> {
    use WorkloadKind::{Append, Bank, Lock, Queue, Register, Set};
    [Register, Set, Append, Bank, Queue, Lock]
        .into_iter()
        .find(|kind| model_of(*kind) == model)
}
