//! The codes for errors of the lab's own commands and waits, which are no checks of the system.

use mvm_lab_core::scenario::Failure;
use mvm_text::duration::show;
use mvm_verdict::Code;

use crate::{
    pool::ClientFailure,
    spec::{Spec, SpecError},
};

impl From<SpecError> for Failure {
    fn from(error: SpecError) -> Failure {
        Failure::new(Code::TestError, error.to_string())
    }
}

/// A command or wait that fails before the faults shows only that the system is not ready.
pub(super) fn of_setup(failure: Failure) -> Failure {
    match failure.code.is_harm() {
        true => with_code(failure, Code::NotReady),
        false => failure,
    }
}

/// A command or wait that injects or heals a fault is an operation of the lab.
pub(super) fn of_faults(failure: Failure) -> Failure {
    match failure.code {
        Code::Assertion | Code::Timeout => with_code(failure, Code::LabError),
        _ => failure,
    }
}

/// Only harm has doubts, so they become part of the message.
fn with_code(failure: Failure, code: Code) -> Failure {
    Failure {
        code,
        message: failure.to_string(),
        doubts: Vec::new(),
        waited_ms: None,
        ..failure
    }
}

pub(super) fn of_client_setup(spec: &Spec, failure: ClientFailure) -> Failure {
    match failure {
        ClientFailure::Refused(why) | ClientFailure::Silent(why) => {
            let allowed = show(spec.section.setup);
            let message = format!(
                "the system was not ready within {allowed}: {why}; if it is only slow, raise \
                 setup in [workload]"
            );
            Failure::new(Code::NotReady, message)
        }
        ClientFailure::Died(why) | ClientFailure::Broken(why) => Failure::new(Code::TestError, why),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trouble_of_the_lab_is_no_violation() {
        let code = |code| of_faults(Failure::new(code, "")).code;
        assert_eq!(code(Code::Assertion), Code::LabError);
        assert_eq!(code(Code::NoRecovery), Code::NoRecovery);
        let doubt = Failure::new(Code::OutOfMemory, "it is small");
        let error = of_setup(Failure::broken("it ended").with_doubts([doubt]));
        assert_eq!(error.code, Code::NotReady);
        assert_eq!(error.message, "it ended; but it is small");
    }
}
