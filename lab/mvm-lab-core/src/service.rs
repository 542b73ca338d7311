//! A long-running program in a machine: started, logged to the run folder, stopped by signal.
//!
//! The guest's agent owns the service, which outlives a connection. After a checkpoint, this lab or
//! a fork follows it again from the end of its log.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use mvm_agent::client::{
    Agent, AgentError, ChannelEnd, ExitStatus, FollowedService, ServiceCommand, ServiceEvent,
};
use mvm_agent::container::RestartRecord;
use mvm_clock::Watched;
use mvm_machine_core::console::{Console, LineSplitter};
use mvm_text::{listed, quoted};
use mvm_topology::ServiceSpec;
use tokio::task::JoinHandle;

use crate::{
    activity::Activity,
    event::{Event, Line, Recorder, ServiceState},
    journal::JournalForwarder,
    service_log::ServiceLog,
};

/// An error from an operation on a service.
#[derive(Debug, thiserror::Error)]
pub enum ServiceError {
    /// Its log file could not be opened.
    #[error("could not open the log {} of service {service}: {source}", quoted(.path.display()))]
    Log {
        /// The service.
        service: String,
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The agent could not start or follow it.
    #[error("could not start service {service}: {source}")]
    Start {
        /// The service.
        service: String,
        /// The cause.
        source: AgentError,
    },
    /// The machine has no service of this name.
    #[error("could not find service {service} on machine {machine}: it has {}", listed(.known))]
    Unknown {
        /// The machine.
        machine: String,
        /// The name asked for.
        service: String,
        /// The machine's services.
        known: Vec<String>,
    },
}

/// The end of the line that stands for dropped output in a log. The lines around it may be cut.
pub const GAP_ENDING: &str = " bytes of output were dropped]\n";

/// `SIGTERM`'s number (signal(7)).
const SIGTERM: i32 = 15;
/// `SIGKILL`'s number.
const SIGKILL: i32 = 9;
/// `SIGCONT`'s number.
const SIGCONT: i32 = 18;
/// The time that a service's remaining output may take to arrive after its machine has exited.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The machine of a service, and the destinations of its output.
#[derive(Clone)]
pub(crate) struct ServiceContext {
    pub(crate) machine: String,
    pub(crate) agent: Agent,
    pub(crate) log: PathBuf,
    pub(crate) recorder: Recorder,
    /// Also receives the output of services.
    pub(crate) console: Console,
    /// Whether the service is the machine's journal, whose lines are the console's own.
    pub(crate) is_journal: bool,
    /// Whether the machine is not trusted. Only the end of its output is kept, and only in the log.
    pub(crate) is_sandbox: bool,
}

impl ServiceContext {
    fn publish(&self, activity: Activity<'_>) {
        if !self.is_journal {
            self.recorder.activity().publish(&self.machine, activity);
        }
    }
}

/// A service that was started and is followed.
pub(crate) struct Service {
    name: String,
    agent: Agent,
    ended: Arc<Watched<Option<ServiceEnd>>>,
    /// Returns how much of the output is in the log.
    task: Option<JoinHandle<u64>>,
}

impl Service {
    /// Starts `spec`; its output is appended to the log.
    pub(crate) async fn start(
        place: ServiceContext,
        spec: &ServiceSpec,
    ) -> Result<Service, ServiceError> {
        let failed = |source| ServiceError::Start {
            service: spec.name.clone(),
            source,
        };
        let (program, arguments) = spec.command.split_first().expect("a service has a program");
        let mut command = ServiceCommand::new(&spec.name, program).args(arguments);
        for (name, value) in &spec.environment {
            command = command.env(name, value);
        }
        place.publish(Activity::ServiceStarting(&spec.name));
        place.agent.start_service(command).await.map_err(failed)?;
        place.recorder.record(Event::Service {
            machine: place.machine.clone(),
            service: spec.name.clone(),
            state: ServiceState::Started,
        });
        Service::follow(place, &spec.name, 0).await
    }

    /// Follows a service that runs already, from the byte at `offset` of its output.
    pub(crate) async fn follow(
        place: ServiceContext,
        name: &str,
        offset: u64,
    ) -> Result<Service, ServiceError> {
        let followed = place
            .agent
            .follow_service(name, offset)
            .await
            .map_err(|source| ServiceError::Start {
                service: name.to_owned(),
                source,
            })?;
        let log = ServiceLog::open(&place.log, place.is_sandbox);
        let log = log.map_err(log_error(&place.log, name))?;
        let forwarder = if place.is_journal {
            let opened = JournalForwarder::open(place.console.clone()).await;
            Some(opened.map_err(log_error(place.console.path(), name))?)
        } else {
            None
        };
        let ended = Arc::default();
        let publish = EndPublisher(Arc::clone(&ended));
        let agent = place.agent.clone();
        let task = tokio::spawn(log_output(
            place,
            name.to_owned(),
            followed,
            log,
            forwarder,
            publish,
        ));
        Ok(Service {
            name: name.to_owned(),
            agent,
            ended,
            task: Some(task),
        })
    }

    /// Returns how the service ended, `None` while it runs.
    pub(crate) fn ended(&self) -> Option<String> {
        let end = self
            .ended
            .get()
            .filter(|end| !matches!(end, ServiceEnd::Unfollowed));
        end.map(ServiceEnd::into_text)
    }

    /// Returns whether the guest has reported the service's exit.
    pub(crate) fn has_exited(&self) -> bool {
        matches!(self.ended.get(), Some(ServiceEnd::Exited(_)))
    }

    pub(crate) fn has_succeeded(&self) -> bool {
        matches!(self.ended.get(), Some(ServiceEnd::Exited(Some(status))) if status.success())
    }

    /// Ends the service: `SIGTERM`, and `SIGKILL` after `grace`. Returns how it ended.
    pub(crate) async fn stop(self, grace: Duration) -> String {
        self.signal(SIGTERM).await;
        // As systemd does: a stopped process could not handle the first signal.
        self.signal(SIGCONT).await;
        if mvm_clock::timeout(grace, self.wait()).await.is_err() {
            self.signal(SIGKILL).await;
        }
        self.wait().await
    }

    /// Kills the service at once. Returns how it ended.
    pub(crate) async fn kill(self) -> String {
        self.signal(SIGKILL).await;
        self.wait().await
    }

    /// Waits until the rest of a lost service's output is in its log. Cancel safe.
    pub(crate) async fn lost(&self) {
        // The channel of a machine that is gone closes at once; a hang would be the lab's own
        // fault.
        let _ = mvm_clock::timeout(DRAIN_TIMEOUT, self.wait()).await;
    }

    /// Returns the log offset, after the agent has disconnected cleanly.
    pub(crate) async fn parted(mut self) -> u64 {
        match self.task.take() {
            Some(task) => task.await.unwrap_or(0),
            None => 0,
        }
    }

    async fn signal(&self, number: i32) {
        // The service may have exited already.
        if let Err(error) = self.agent.signal_service(&self.name, number).await {
            tracing::debug!(service = self.name, number, %error, "could not send a signal");
        }
    }

    /// Waits until the service has ended, and returns how. Cancel safe.
    pub(crate) async fn wait(&self) -> String {
        self.ended
            .wait_for(Option::is_some)
            .await
            .map(ServiceEnd::into_text)
            .unwrap_or_default()
    }
}

/// The reason that a service's output has ended.
#[derive(Clone)]
enum ServiceEnd {
    /// The guest reported this exit status.
    Exited(Option<ExitStatus>),
    /// The agent channel failed with this error. The service may still run.
    ChannelLost(String),
    /// The lab stopped following the service.
    Unfollowed,
}

impl ServiceEnd {
    fn into_text(self) -> String {
        match self {
            Self::Exited(Some(status)) => status.to_string(),
            Self::Exited(None) => "no exit status".to_owned(),
            Self::ChannelLost(error) => format!("lost: {error}"),
            Self::Unfollowed => "its task was ended".to_owned(),
        }
    }
}

/// Publishes the end of a service, also if its task is aborted.
struct EndPublisher(Arc<Watched<Option<ServiceEnd>>>);

impl Drop for EndPublisher {
    fn drop(&mut self) {
        self.0.modify(|how| {
            how.get_or_insert(ServiceEnd::Unfollowed);
        });
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}

fn log_error(path: &Path, service: &str) -> impl FnOnce(io::Error) -> ServiceError {
    |source| ServiceError::Log {
        service: service.to_owned(),
        path: path.to_owned(),
        source,
    }
}

/// Logs a service's output, publishes its end, and returns the log offset.
async fn log_output(
    place: ServiceContext,
    service: String,
    mut followed: FollowedService,
    mut log: ServiceLog,
    forwarder: Option<JournalForwarder>,
    publish: EndPublisher,
) -> u64 {
    let mut lines = LineForwarder {
        place: &place,
        service: &service,
        splitter: LineSplitter::default(),
        forwarder,
    };
    let ended = copy(&mut followed, &mut log, &mut lines).await;
    lines.end().await;
    let (state, how) = match ended {
        Ok(status) => {
            if let Some(status) = status {
                place.publish(Activity::ServiceExited(&service, status));
            }
            let how = ServiceEnd::Exited(status);
            (ServiceState::Ended(how.clone().into_text()), how)
        }
        // The service keeps running, and is followed again after the checkpoint.
        Err(AgentError::Closed(ChannelEnd::Parted)) => return followed.offset(),
        Err(lost) => (
            ServiceState::Lost(lost.to_string()),
            ServiceEnd::ChannelLost(lost.to_string()),
        ),
    };
    place.recorder.record(Event::Service {
        machine: place.machine,
        service,
        state,
    });
    publish.0.set(Some(how));
    followed.offset()
}

/// Sends a service's lines to the console and the line listener.
struct LineForwarder<'a> {
    place: &'a ServiceContext,
    service: &'a str,
    splitter: LineSplitter,
    /// Set for the journal, whose lines count as console output.
    forwarder: Option<JournalForwarder>,
}

impl LineForwarder<'_> {
    async fn push(&mut self, bytes: &[u8]) {
        let lines = self.splitter.push(bytes);
        self.forward(&lines).await;
    }

    async fn end(&mut self) {
        let last = self.splitter.finish();
        self.forward(last.as_slice()).await;
    }

    async fn forward(&mut self, lines: &[String]) {
        if let Some(forwarder) = &mut self.forwarder {
            return forwarder.forward(lines).await;
        }
        if !lines.is_empty() && !self.place.is_sandbox {
            self.place.console.note(lines);
        }
        for text in lines {
            let (output, restart) = RestartRecord::split_off(text);
            if !output.is_empty() {
                self.place
                    .publish(Activity::ServiceLine(self.service, output));
            }
            if let Some(RestartRecord {
                restart_after_exit_code: code,
            }) = restart
            {
                self.place.publish(Activity::ServiceExited(
                    self.service,
                    ExitStatus::Code(code.into()),
                ));
            }
            self.place.recorder.line(&Line {
                machine: &self.place.machine,
                service: Some(self.service),
                text,
            });
        }
    }
}

async fn copy(
    followed: &mut FollowedService,
    log: &mut ServiceLog,
    lines: &mut LineForwarder<'_>,
) -> Result<Option<ExitStatus>, AgentError> {
    let mut ended = None;
    let mut expected = followed.offset();
    while let Some(event) = followed.next_event().await? {
        match event {
            ServiceEvent::Output { offset, bytes } => {
                let missing = offset.saturating_sub(expected);
                if missing > 0 {
                    let gap = format!("\n[{missing}{GAP_ENDING}");
                    log.write(gap.as_bytes());
                }
                log.write(&bytes);
                lines.push(&bytes).await;
                expected = offset + bytes.len() as u64;
            }
            ServiceEvent::Ended(status) => ended = Some(status),
        }
    }
    Ok(ended)
}
