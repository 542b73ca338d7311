//! The connection to Python: reads requests, runs them concurrently, and writes responses.
//!
//! On virtual time the two sides take turns. Time is paused from each response until the script
//! reports that it waits.

use std::{collections::HashMap, future::pending, io, time::Duration};

use futures_util::{
    StreamExt,
    future::{AbortHandle, Abortable, Aborted, BoxFuture},
    stream::FuturesUnordered,
};
use mvm_clock::{on_host, sleep, timeout};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{
        UnixStream,
        unix::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::mpsc::UnboundedReceiver,
};

use crate::{
    preparation::ScriptAttempt,
    session::{ScriptResult, ScriptSession},
    wire::{DriverMessage, RequestResult, ResponseBody, ScriptRequest, ScriptResponse},
};

/// Scripts are trusted, but a line holds only one command and is bounded anyway.
const LINE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Begins the work for a request. Dropping the future cancels it.
pub(crate) type Answer<'a, 's> = &'a (dyn Fn(Value) -> BoxFuture<'s, RequestResult> + Sync);

/// Begins the work for a request of a script.
pub(crate) fn answer<'s>(
    session: &'s ScriptSession<'_>,
    attempt: Option<&'s ScriptAttempt<'_>>,
    mut ask: Value,
) -> BoxFuture<'s, RequestResult> {
    // A request of their own would give a replay that opens other files more turns.
    if let Some(Value::Array(paths)) = ask.as_object_mut().and_then(|ask| ask.remove("opened")) {
        for path in paths.iter().filter_map(Value::as_str) {
            session.run.note_opened(path.as_ref());
        }
    }
    Box::pin(async move {
        match attempt {
            Some(attempt) => attempt.answer(session, ask).await,
            None => session.dispatch(ScriptRequest::read(ask)?).await,
        }
    })
}

/// Serves requests until the script finishes or disconnects, and returns its result if it sent one.
/// Log lines from `shown` are forwarded to the prompt.
pub(crate) async fn serve(
    answer: Answer<'_, '_>,
    take_result: &(dyn Fn() -> Option<ScriptResult> + Sync),
    stream: UnixStream,
    mut shown: Option<UnboundedReceiver<String>>,
) -> io::Result<Option<ScriptResult>> {
    let (mut reader, mut writer) = split(stream);
    let mut calls = PendingRequests::default();
    loop {
        let written = tokio::select! {
            biased;
            response = calls.next() => respond(&mut writer, &mut shown, &response).await,
            line = reader.next() => match line? {
                Some(line) => {
                    calls.take(answer, line);
                    continue;
                }
                None => return Ok(take_result()),
            },
            Some(line) = next(&mut shown) => show(&mut writer, &line).await,
        };
        let finished = take_result();
        if finished.is_some() || written.is_err() {
            return Ok(finished);
        }
    }
}

/// [`serve`] on virtual time. One turn of the script may take `allowed` on the host.
pub(crate) async fn serve_in_turns(
    session: &ScriptSession<'_>,
    attempt: Option<&ScriptAttempt<'_>>,
    stream: UnixStream,
    allowed: Duration,
) -> io::Result<Option<ScriptResult>> {
    let (mut reader, mut writer) = split(stream);
    let mut calls = PendingRequests::default();
    let mut reply: Option<Value> = None;
    loop {
        let finished = session.take_result();
        let is_stopped = session.is_at_breakpoint.get();
        let allowed = if is_stopped { Duration::MAX } else { allowed };
        let turn =
            async {
                let has_left = match &reply {
                    Some(reply) => write(&mut writer, reply).await.is_err(),
                    None => false,
                };
                if has_left || finished.is_some() {
                    return Ok(None);
                }
                timeout(allowed, reader.until_wait()).await.map_err(|_| {
                let allowed = mvm_text::duration::show(allowed);
                io::Error::new(io::ErrorKind::TimedOut, format!(
                    "the script was stopped after it had not waited for the lab for {allowed}"
                ))
            })?
            };
        let Some((lines, until)) = on_host(turn).await? else {
            return Ok(finished);
        };
        lines
            .into_iter()
            .for_each(|line| calls.take(&|ask| answer(session, attempt, ask), line));
        let recorder = &session.run.recorder;
        let mut next = tokio::select! {
            biased;
            answer = calls.next() => json!(answer),
            () = sleep(until.saturating_sub(recorder.elapsed())) => json!({}),
        };
        next["now"] = json!(recorder.elapsed().as_nanos());
        reply = Some(next);
    }
}

/// The requests in progress.
#[derive(Default)]
struct PendingRequests<'s> {
    futures: FuturesUnordered<BoxFuture<'s, (u64, Result<RequestResult, Aborted>)>>,
    handles: HashMap<u64, AbortHandle>,
}

impl<'s> PendingRequests<'s> {
    fn take(&mut self, answer: Answer<'_, 's>, line: DriverMessage) {
        match line {
            DriverMessage::Cancel { cancel } => self
                .handles
                .remove(&cancel)
                .iter()
                .for_each(AbortHandle::abort),
            DriverMessage::Request { id, ask } => {
                let (handle, registration) = AbortHandle::new_pair();
                self.handles.insert(id, handle);
                let work = Abortable::new(answer(ask), registration);
                self.futures.push(Box::pin(async move { (id, work.await) }));
            }
            DriverMessage::Wait { .. } => {}
        }
    }

    /// Waits for the next response. Cancel safe.
    async fn next(&mut self) -> ScriptResponse {
        while let Some((id, result)) = self.futures.next().await {
            self.handles.remove(&id);
            let result = match result {
                Ok(Ok(value)) => ResponseBody::Value(value),
                Ok(Err(error)) => ResponseBody::Error(error),
                Err(Aborted) => continue,
            };
            return ScriptResponse { id, result };
        }
        pending().await
    }
}

struct MessageReader {
    reader: BufReader<OwnedReadHalf>,
    line: Vec<u8>,
}

impl MessageReader {
    /// Returns `None` once the script has disconnected. Cancel safe.
    async fn next(&mut self) -> io::Result<Option<DriverMessage>> {
        if self.reader.read_until(b'\n', &mut self.line).await? == 0 {
            return Ok(None);
        }
        let line = std::mem::take(&mut self.line);
        if line.len() > LINE_BYTES_MAX {
            Err(io::Error::other("a request is too long"))
        } else {
            serde_json::from_slice(&line)
                .map(Some)
                .map_err(io::Error::other)
        }
    }

    /// Returns the lines of one turn, and the time on the run's clock until which the script waits.
    async fn until_wait(&mut self) -> io::Result<Option<(Vec<DriverMessage>, Duration)>> {
        let mut lines = Vec::new();
        loop {
            match self.next().await? {
                Some(DriverMessage::Wait { wait_until }) => {
                    return Ok(Some((lines, Duration::from_nanos(wait_until))));
                }
                Some(line) => lines.push(line),
                None => return Ok(None),
            }
        }
    }
}

fn split(stream: UnixStream) -> (MessageReader, OwnedWriteHalf) {
    let (reader, writer) = stream.into_split();
    let (reader, line) = (BufReader::new(reader), Vec::new());
    (MessageReader { reader, line }, writer)
}

/// Returns the next log line for the prompt. Never completes if there is no prompt.
async fn next(shown: &mut Option<UnboundedReceiver<String>>) -> Option<String> {
    match shown {
        Some(lines) => lines.recv().await,
        None => pending().await,
    }
}

/// Writes a response, after the log lines that came before it.
async fn respond(
    writer: &mut OwnedWriteHalf,
    shown: &mut Option<UnboundedReceiver<String>>,
    response: &ScriptResponse,
) -> io::Result<()> {
    for _ in 0..shown.as_ref().map_or(0, UnboundedReceiver::len) {
        show(writer, &next(shown).await.unwrap_or_default()).await?;
    }
    write(writer, response).await
}

async fn show(writer: &mut OwnedWriteHalf, line: &str) -> io::Result<()> {
    write(writer, &json!({ "event": { "line": line } })).await
}

async fn write(writer: &mut OwnedWriteHalf, message: &impl Serialize) -> io::Result<()> {
    let mut text = serde_json::to_vec(message).expect("messages serialize");
    text.push(b'\n');
    writer.write_all(&text).await
}
