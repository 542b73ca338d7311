//! Generators of ids.

use mvm_check_core::{
    checkers::{DataModel, integer_id},
    operations::{Function, Value},
};

use super::{Model, Verb};
use crate::generator::Invocation;

const GENERATE: Verb = Verb {
    function: Function::Read,
    name: "generate",
};

pub(super) fn unique() -> Model {
    Model {
        operations: vec![GENERATE],
        // A larger number is rounded, and may then equal another.
        unexpected: |event| {
            let is_id = matches!(event.value, Value::Int(_) | Value::Text(_));
            (!is_id).then_some((&event.value, "an id must be a string or a 64-bit integer"))
        },
        reads_change: true,
        ..Model::new(DataModel::UniqueIds, &[], |_, _| {
            Some(Invocation::new(GENERATE, None, Value::Nil))
        })
    }
}

pub(super) fn increasing() -> Model {
    Model {
        kind: DataModel::IncreasingIds,
        unexpected: |event| {
            let is_id = integer_id(&event.value).is_some();
            (!is_id).then_some((&event.value, "an id must be a 64-bit integer"))
        },
        has_sessions: true,
        ..unique()
    }
}
