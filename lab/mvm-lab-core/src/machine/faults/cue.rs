//! The common moment of signals on several machines.
//!
//! A busy guest may need seconds to find its processes. Without a common moment, one server could
//! see the others die, and flush what the fault was meant to lose.

use std::time::Duration;

use mvm_agent::client::{AgentError, Command, Event, OUTPUT_BYTES_MAX};
use mvm_clock::Instant;
use tokio::sync::watch;

/// A guest that is stuck delays the others by no more than this.
const PREPARATION_TIMEOUT: Duration = Duration::from_secs(10);

/// One machine's part. The moment comes when each part is ready or dropped.
pub(crate) struct Cue {
    hits: watch::Sender<Vec<Instant>>,
    unready: Option<watch::Receiver<Vec<Instant>>>,
}

impl Cue {
    /// The parts share `hits`, which gets the times at which guests confirm their signals.
    pub(crate) fn new(hits: &watch::Sender<Vec<Instant>>) -> Cue {
        let (hits, unready) = (hits.clone(), Some(hits.subscribe()));
        Cue { hits, unready }
    }

    /// Runs the command of an `Order::SignalOnCue`, and returns its output.
    pub(super) async fn run(mut self, command: Command) -> Result<Vec<u8>, AgentError> {
        let mut running = command.stdin_piped().spawn().await?;
        let mut input = running.take_stdin().expect("it is piped");
        let mut output = Vec::new();
        while let Some(event) = running.next_event().await? {
            let (Event::Stdout(bytes) | Event::Stderr(bytes)) = event else {
                continue;
            };
            if self.unready.take().is_some() {
                let _ = mvm_clock::timeout(PREPARATION_TIMEOUT, self.hits.closed()).await;
                input.write_all(b"\n").await?;
            } else if output == b"\n" {
                self.hits.send_modify(|hits| hits.push(Instant::now()));
            }
            output.extend(bytes);
            output.truncate(OUTPUT_BYTES_MAX);
        }
        Ok(output)
    }
}
