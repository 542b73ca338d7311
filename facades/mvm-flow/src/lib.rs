//! The released interface of `mvm-flow`. The implementation is in `mvm-flow-core`.

pub use mvm_flow_core::{Denied, Engine, OpenError, Settings, SetupError, SqliteJournal, Started};

/// The commands of guests and their answers.
pub mod abi {
    pub use mvm_flow_core::abi::{
        Answer, Command, HttpConfig, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
        HttpTransportError, Line, Number, SubmitError, TEXT_BYTES_MAX,
    };
}

/// The HTTP interface.
pub mod api {
    pub use mvm_flow_core::api::{
        Cancel, Entry, LogLine, ResponseReply, Retry, SendRequest, StartRequest, StartedReply,
        Token, guarded, router,
    };
}

/// The callers that wait for responses.
pub mod callers {
    pub use mvm_flow_core::callers::{Callers, Waiting};
}

/// The engine and its settings.
pub mod engine {
    pub use mvm_flow_core::engine::{Engine, Settings, SetupError};
}

/// The state machine of one execution.
pub mod execution {
    pub use mvm_flow_core::execution::{Effect, Execution, Given, Halt, Mode, Performed, Step};
}

/// Compiles and runs modules.
pub mod guest {
    pub use mvm_flow_core::guest::{CannotRun, End, Guests, Host, Limits, Runnable, Stopped};
}

/// Sends the HTTP requests of guests.
pub mod http {
    pub use mvm_flow_core::http::Http;
    pub use mvm_http::build_client as client;

    /// Joins the messages of an error and all its causes, including repeated ones.
    pub fn in_full(error: &dyn std::error::Error) -> String {
        let chain = std::iter::successors(Some(error), |&error| error.source());
        Vec::from_iter(chain.map(ToString::to_string)).join(": ")
    }
}

/// Notifications about executions.
pub mod hub {
    pub use mvm_flow_core::hub::Hub;
}

/// Identifiers and timestamps.
pub mod id {
    pub use mvm_flow_core::id::{BadId, Epoch, ExecutionId, ModuleHash, UnixMillis};
}

/// The storage interface of the engine.
pub mod journal {
    pub use mvm_flow_core::journal::{
        Append, Claim, INBOX_MAX, INPUT_BYTES_MAX, JOURNAL_BYTES_MAX, Journal,
        MESSAGE_TYPE_BYTES_MAX, Message, Module, Order, Outcome, Page, REASON_BYTES_MAX, Refused,
        Shown, Start, State, Wait, Watch,
    };
}

/// Per-module resource limits.
pub mod limits {
    pub use mvm_flow_core::limits::{BadLimits, Limits, ModuleLimits, Room};
}

/// The metrics of an engine.
pub mod metrics {
    pub use mvm_flow_core::metrics::{CONTENT_TYPE, Ended, Metrics};
}

/// Validates and describes modules.
pub mod module {
    pub use mvm_flow_core::module::{Description, MODULE_BYTES_MAX, NotAModule, describe, is_name};
}

/// The records of a journal.
pub mod record {
    pub use mvm_flow_core::record::{
        BadJournal, Digest, FORMAT, FRAME_BYTES_MAX, Record, SecretReference, What, frames, read,
        stand_in,
    };
}

/// Replays a journal without effects.
pub mod replay {
    pub use mvm_flow_core::replay::{Recording, Replayed, replay};
}

/// The secrets that workflows can read.
pub mod secrets {
    pub use mvm_flow_core::secrets::{BadSecrets, Secrets};
}
