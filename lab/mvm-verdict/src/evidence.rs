//! One observation that bears on a verdict.

use std::{error::Error, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{table::Code, verdict::Verdict};

/// An observation that bears on a verdict. It says what was seen, not what follows from it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Evidence {
    /// The kind.
    pub code: Code,
    /// When it happened, on the run's clock. The run fills in the time of the report.
    pub at_ms: Option<u64>,
    /// The machine, if it concerns one.
    pub machine: Option<String>,
    /// The service, property, fault kind or other name that distinguishes it from evidence with
    /// the same code and machine. Rules can name it, and a hunt adds up episodes by it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The description, for people only.
    pub message: String,
    /// Further lines, such as the end of a log.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub details: Vec<String>,
    /// The length of the wait that ended with it, if it is a timeout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waited_ms: Option<u64>,
    /// Doubts that were observed for this evidence alone, such as the load during its wait.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub doubts: Vec<Evidence>,
    /// Its relation to the test's steps.
    #[serde(default)]
    pub context: Context,
}

/// The relation of evidence to the steps of a test.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Context {
    /// The lab was in control, as during a workload.
    #[default]
    Lab,
    /// A script or a Rust test was in control, and may have caused it on purpose.
    Script,
    /// It belongs to a failed workload whose violation the test caught.
    Caught,
    /// It ended the steps early, so no rule can turn it into a pass.
    Fatal,
}

impl Evidence {
    /// Creates evidence about the whole run.
    pub fn new(code: Code, message: impl Into<String>) -> Evidence {
        Evidence {
            code,
            at_ms: None,
            machine: None,
            subject: None,
            message: message.into(),
            details: Vec::new(),
            waited_ms: None,
            doubts: Vec::new(),
            context: Context::Lab,
        }
    }

    /// Creates evidence that a check of the test did not hold.
    pub fn broken(message: impl Into<String>) -> Evidence {
        Evidence::new(Code::Assertion, message)
    }

    /// Creates evidence that an operation of the lab failed.
    pub fn trouble(error: &dyn Error) -> Evidence {
        Evidence::new(Code::LabError, error.to_string())
    }

    /// Converts from released types and files, which have a verdict in place of a code.
    pub fn of_released(verdict: Verdict, message: impl Into<String>) -> Evidence {
        let code = match verdict {
            Verdict::Passed => Code::Note,
            Verdict::Failed => Code::Assertion,
            Verdict::Unknown => Code::TestError,
            Verdict::Unfit => Code::HostUnfit,
            Verdict::Interrupted => Code::Interrupted,
        };
        Evidence::new(code, message)
    }

    /// Sets the machine.
    #[must_use]
    pub fn on(mut self, machine: impl Into<String>) -> Evidence {
        self.machine = Some(machine.into());
        self
    }

    /// Sets the [subject](Evidence::subject).
    #[must_use]
    pub fn about(mut self, subject: impl Into<String>) -> Evidence {
        self.subject = Some(subject.into());
        self
    }

    /// Sets the time.
    #[must_use]
    pub fn at(mut self, at_ms: u64) -> Evidence {
        self.at_ms = Some(at_ms);
        self
    }

    /// Marks it as a timeout.
    #[must_use]
    pub fn after_waiting(mut self, waited: Duration) -> Evidence {
        self.waited_ms = Some(u64::try_from(waited.as_millis()).unwrap_or(u64::MAX));
        self
    }

    /// Adds further lines.
    #[must_use]
    pub fn with_details(mut self, lines: impl IntoIterator<Item = String>) -> Evidence {
        self.details.extend(lines);
        self
    }

    /// Adds [doubts](Evidence::doubts). The policy decides whether they excuse it.
    #[must_use]
    pub fn with_doubts(mut self, doubts: impl IntoIterator<Item = Evidence>) -> Evidence {
        self.doubts.extend(doubts);
        self
    }

    /// Sets the context.
    #[must_use]
    pub fn within(mut self, context: Context) -> Evidence {
        self.context = context;
        self
    }
}
