//! Tries a client before machines boot, and names its mistake. `script` finds the mistakes that are
//! in the program's file.
//!
//! No server is there yet, so a correct client may fail, retry in silence or die at `open`. Time
//! alone never rejects a client.

mod script;
#[cfg(test)]
mod tests;

use std::{ffi::OsString, path::Path, time::Duration};

use mvm_text::quoted;
use serde_json::json;
use tokio::time::{Instant, timeout, timeout_at};

use self::script::ScriptError;
use crate::{
    process::{ClientProcess, ProcessExit, StartError, is_ignored, shortened},
    protocol::{self, Answer, ClientConfig},
};

/// A client that is silent for this long is accepted.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);
/// The time for which a client that has read its request may be silent before it is tested for
/// buffering.
const SUSPICIOUS: Duration = Duration::from_millis(400);
/// The time to wait for output that follows other output.
const SETTLE: Duration = Duration::from_millis(50);
/// The interval of checks whether the client has read its input.
const POLL: Duration = Duration::from_millis(10);
/// No response to `open` is this long.
const OUTPUT_BYTES_MAX: usize = 1 << 20;
const BOM: &[u8] = b"\xef\xbb\xbf";

/// The reason why a client cannot work. The message names the cause and the remedy.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PreflightError {
    #[error(transparent)]
    Script(#[from] ScriptError),
    #[error(transparent)]
    Start(#[from] StartError),
    #[error(
        "{0}\nthe client had not read a request yet; run its command in the topology's directory, and check that it reads standard input"
    )]
    Ended(ProcessExit),
    #[error("the client wrote {} to standard output, which is only for responses; write logs to standard error, and print no prompts", quoted(.0))]
    Noise(String),
    #[error("the client's output begins with a byte order mark (BOM); write UTF-8 without one")]
    Bom,
    #[error(
        "the client's response {} is not valid: {why}; write one JSON object on one line, such as {{\"type\": \"ok\"}}, and logs to standard error",
        quoted(.line)
    )]
    Invalid { line: String, why: String },
    #[error("the client's response does not end with a newline; write one after each response")]
    NoNewline,
    #[error(
        "the client's response appeared only when the client exited; flush standard output after each response"
    )]
    NotFlushed,
}

impl PreflightError {
    /// Returns whether the client never got to its first request, which may be for a file that is
    /// not there yet.
    pub(crate) const fn is_at_start(&self) -> bool {
        matches!(
            self,
            PreflightError::Script(_) | PreflightError::Start(_) | PreflightError::Ended(_)
        )
    }
}

/// Starts a client, sends `open`, and returns an error if the client cannot work. The addresses of
/// `place` must be ports of ours.
///
/// A client that seems to buffer its output gets `open` twice, and is then started once more.
pub(crate) async fn check(
    command: &[OsString],
    folder: &Path,
    log: &Path,
    config: &ClientConfig,
) -> Result<(), PreflightError> {
    let open = json!({ "f": protocol::OPEN, "key": null, "value": config }).to_string();
    let allowed = SILENCE_TIMEOUT;
    Preflight {
        command,
        folder,
        log,
        open,
        allowed,
    }
    .run()
    .await
}

struct Preflight<'a> {
    command: &'a [OsString],
    folder: &'a Path,
    log: &'a Path,
    /// The request.
    open: String,
    /// The time for which a silent client is watched.
    allowed: Duration,
}

impl Preflight<'_> {
    async fn run(&self) -> Result<(), PreflightError> {
        // The file only explains a failure: a shell script without `#!`, for one, may well run.
        self.try_client().await.map_err(|error| {
            let never_ran = matches!(error, PreflightError::Start(_) | PreflightError::Ended(_));
            let program = self.command.first().filter(|_| never_ran);
            let cause = program.and_then(|program| script::mistake(program, self.folder));
            cause.map_or(error, PreflightError::from)
        })
    }

    async fn try_client(&self) -> Result<(), PreflightError> {
        let mut trial = self.start(self.allowed)?;
        if trial.reads_in_silence(&self.open, SUSPICIOUS).await
            // A client that takes a second request has finished the first one, unless it reads
            // ahead.
            && trial.reads_in_silence(&self.open, SETTLE).await
        {
            return self.check_buffering(trial).await;
        }
        if trial.has_output() {
            trial.listen(SETTLE, |_| false).await;
        }
        if trial.has_ended && trial.has_read_nothing() {
            return Err(PreflightError::Ended(trial.program.ending().await));
        }
        trial.check_output()
    }

    /// Closes the input of a silent client. If it buffers, it exits, and its responses appear.
    async fn check_buffering(&self, mut trial: Trial) -> Result<(), PreflightError> {
        trial.program.close_input();
        trial.listen(self.allowed, |_| false).await;
        if trial.lacks_newline() {
            return Err(PreflightError::NoNewline);
        }
        let responses = trial.lines().filter(|line| parse(line).is_ok());
        if !trial.has_ended || responses.count() < trial.requests {
            return Ok(());
        }
        // A slow client that reads ahead looks the same so far, but it also responds while its
        // input is open.
        let allowed = trial.began.elapsed() * 2 + SUSPICIOUS;
        let mut control = self.start(allowed)?;
        if control.reads_in_silence(&self.open, allowed).await {
            Err(PreflightError::NotFlushed)
        } else {
            Ok(())
        }
    }

    fn start(&self, allowed: Duration) -> Result<Trial, StartError> {
        Ok(Trial {
            program: ClientProcess::start(self.command, self.folder, self.log)?,
            began: Instant::now(),
            allowed,
            requests: 0,
            sent_bytes: 0,
            output: Vec::new(),
            has_ended: false,
        })
    }
}

/// One process of the client, and its output so far.
struct Trial {
    program: ClientProcess,
    began: Instant,
    /// The limit of all waits together.
    allowed: Duration,
    requests: usize,
    sent_bytes: u64,
    output: Vec<u8>,
    /// Whether the output has ended.
    has_ended: bool,
}

impl Trial {
    /// Sends a request. Returns whether the client read it, and then stayed alive and silent for
    /// `silence`.
    async fn reads_in_silence(&mut self, request: &str, silence: Duration) -> bool {
        self.requests += 1;
        let sent = timeout_at(self.began + self.allowed, self.program.send(request)).await;
        if matches!(sent, Ok(Ok(()))) {
            self.sent_bytes += request.len() as u64 + 1;
        }
        let has_read =
            |trial: &Trial| trial.sent_bytes > 0 && trial.program.unread_bytes() == Some(0);
        self.listen(self.allowed, |trial| trial.has_output() || has_read(trial))
            .await;
        self.listen(silence, Trial::has_output).await;
        has_read(self) && !self.has_output() && !self.has_ended
    }

    /// Collects output until it ends, `is_enough` holds, or the time is over.
    async fn listen(&mut self, time: Duration, is_enough: impl Fn(&Trial) -> bool) {
        let end = (Instant::now() + time).min(self.began + self.allowed);
        while !self.has_ended
            && !is_enough(self)
            && Instant::now() < end
            && self.output.len() < OUTPUT_BYTES_MAX
        {
            let received = timeout(POLL, self.program.receive(&mut self.output)).await;
            self.has_ended = received == Ok(0);
        }
    }

    fn has_read_nothing(&self) -> bool {
        self.program.unread_bytes() == Some(self.sent_bytes)
    }

    /// The lines of the output that are not ignored, with their newlines. The last one may be
    /// incomplete.
    fn lines(&self) -> impl Iterator<Item = &[u8]> {
        let lines = self.output.split_inclusive(|byte| *byte == b'\n');
        lines
            .map(<[u8]>::trim_ascii_start)
            .filter(|line| !is_ignored(line))
    }

    /// Whether the output has a complete line, or the start of something that cannot become a
    /// response.
    fn has_output(&self) -> bool {
        let first = self.lines().next();
        first.is_some_and(|line| line.ends_with(b"\n") || !line.starts_with(b"{"))
    }

    /// Whether the client ended after a response without a newline. While it runs, the newline may
    /// still come.
    fn lacks_newline(&self) -> bool {
        let mut responses =
            serde_json::Deserializer::from_slice(&self.output).into_iter::<Answer>();
        self.has_ended && !self.has_output() && matches!(responses.next(), Some(Ok(_)))
    }

    fn check_output(&self) -> Result<(), PreflightError> {
        if self.lacks_newline() {
            return Err(PreflightError::NoNewline);
        }
        let mut lines = self.lines();
        let Some(first) = lines.next().filter(|_| self.has_output()) else {
            return Ok(());
        };
        parse(first)?;
        // A client need not cope with a second `open`.
        match lines.next().filter(|_| self.requests == 1) {
            Some(extra) => Err(PreflightError::Noise(shortened(extra))),
            None => Ok(()),
        }
    }
}

fn parse(line: &[u8]) -> Result<Answer, PreflightError> {
    serde_json::from_slice(line).map_err(|error| match line {
        [b'{', ..] => PreflightError::Invalid {
            line: shortened(line),
            why: error.to_string(),
        },
        _ if line.starts_with(BOM) => PreflightError::Bom,
        _ => PreflightError::Noise(shortened(line)),
    })
}
