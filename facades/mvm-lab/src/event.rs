//! The events of a run. The released [`Stamped`] has no field for [`Details`], so listeners get
//! them through a thread-local.

use std::{cell::RefCell, path::Path};

use mvm_lab_core::event as internal;
use serde::Serialize;

use crate::fault::{Fault, FaultId};

pub use mvm_lab_core::event::{
    EVENTS_VERSION, Event, Line, LineListener, LogLevel, MachineState, ServiceState,
    StartMethod as Way, StepOutcome,
};

/// An event and when it happened on the run's clock.
#[derive(Clone, Debug, Serialize)]
pub struct Stamped {
    /// Milliseconds since the run began, with microseconds after the point.
    pub at_ms: f64,
    /// What happened.
    #[serde(flatten)]
    pub event: Event,
}

/// A fault, and the id that [`Lab::revert`](crate::lab::Lab::revert) takes.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Injected {
    /// The id.
    pub id: FaultId,
    /// The fault. A partition that the lab has chosen names its machines.
    pub fault: Fault,
}

impl Injected {
    pub(crate) fn from_internal(injected: internal::InjectedFault) -> Injected {
        Injected {
            id: injected.id,
            fault: injected.fault.into(),
        }
    }

    fn into_internal(self) -> internal::InjectedFault {
        internal::InjectedFault {
            id: self.id,
            fault: self.fault.into(),
        }
    }
}

/// Values that an event carries besides the fields of its [`Event`], which are fixed because programs match on them.
///
/// In JSON, they are more keys of the event's line: `id`, `fault`, `ends` and `seed`.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Details {
    /// The fault that comes into force with this event.
    #[serde(flatten)]
    pub begins: Option<Injected>,
    /// The faults that end with this event. A fault that happens at an instant ends with the event that begins it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ends: Vec<FaultId>,
    /// The run's seed, in its first event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seed: Option<u64>,
    /// The remarks on the verdict, which the reports print.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    remarks: Vec<String>,
    #[serde(
        rename = "evidence",
        skip_serializing_if = "mvm_verdict::Conclusion::is_empty"
    )]
    conclusion: mvm_verdict::Conclusion,
}

thread_local! {
    /// The details of the event that this thread is passing to listeners.
    static CURRENT: RefCell<Details> = RefCell::default();
}

impl Details {
    /// Returns the details of the event that the calling [`Listener`] was called with. Elsewhere they are empty.
    pub fn current() -> Details {
        CURRENT.with_borrow(Details::clone)
    }
}

/// Called with each event, in order, from whichever thread records it.
pub type Listener = Box<dyn FnMut(&Stamped) + Send>;

/// Writes events to the run folder and passes them to listeners. Cheap to clone.
#[derive(Clone)]
pub struct Recorder(pub(crate) internal::Recorder);

impl Recorder {
    /// Creates the event file at `path`; the run's clock starts now.
    pub fn create(
        path: &Path,
        listeners: Vec<Listener>,
        lines: Option<LineListener>,
    ) -> std::io::Result<Recorder> {
        let listeners = listeners.into_iter().map(internal_listener).collect();
        internal::Recorder::create(path, listeners, lines).map(Recorder)
    }

    /// Returns the instant the run's clock counts from.
    pub fn origin(&self) -> std::time::Instant {
        self.0.origin()
    }

    /// Records `event` as happening now.
    pub fn record(&self, event: Event) {
        self.0.record(event)
    }
}

pub(crate) fn internal_listener(mut listener: Listener) -> internal::Listener {
    Box::new(move |stamped| {
        let internal::TimedEvent {
            at_ms,
            event,
            details,
        } = stamped.clone();
        let internal::EventDetails {
            begins,
            ends,
            seed,
            remarks,
            conclusion,
            ..
        } = details;
        let begins = begins.map(Injected::from_internal);
        let outer = CURRENT.replace(Details {
            begins,
            ends,
            seed,
            remarks,
            conclusion,
        });
        listener(&Stamped { at_ms, event });
        CURRENT.set(outer);
    })
}

pub(crate) fn released_listener(mut listener: internal::Listener) -> Listener {
    Box::new(move |stamped| {
        let Details {
            begins,
            ends,
            seed,
            remarks,
            conclusion,
        } = Details::current();
        let begins = begins.map(Injected::into_internal);
        listener(&internal::TimedEvent {
            at_ms: stamped.at_ms,
            event: stamped.event.clone(),
            details: internal::EventDetails {
                begins,
                ends,
                seed,
                remarks,
                conclusion,
                ..internal::EventDetails::default()
            },
        });
    })
}
