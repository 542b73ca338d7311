//! Serves a test that runs in pytest's process. `python/mvm_ci_pytest` is the other side.

use std::{os::unix::net::UnixStream as StdUnixStream, sync::atomic::Ordering, time::Duration};

use mvm_lab_core::scenario::{Failure, Outcome, Run};
use mvm_verdict::{Code, Evidence};
use tokio::net::UnixStream;

use crate::{connection, python, session::ScriptSession, workload::Workload};

/// The end of a test that raised no error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PytestEnd {
    /// It ran to its last line.
    Returned,
    /// It skipped itself, and claims nothing.
    Skipped,
}

/// Serves the requests on `socket` until the test has ended, or has run for `allowed`.
pub async fn serve_pytest(
    run: &Run,
    socket: StdUnixStream,
    allowed: Duration,
    workload: Option<&dyn Workload>,
) -> Outcome<PytestEnd> {
    run.formed.end();
    let socket = socket
        .set_nonblocking(true)
        .and_then(|()| UnixStream::from_std(socket))
        .map_err(|error| Failure::trouble(&error))?;
    let session = ScriptSession::new(run, workload, None);
    let answer = |ask| connection::answer(&session, None, ask);
    let take_result = || session.take_result();
    let result = tokio::select! {
        biased;
        served = connection::serve(&answer, &take_result, socket, None) => match served {
            Ok(Some(result)) => result,
            Ok(None) => Err(Evidence::new(Code::Interrupted, "pytest ended before its test")),
            Err(error) => Err(Failure::trouble(&error)),
        },
        () = session.use_up(allowed) => Err(python::timed_out("test", allowed)),
    };
    python::conclude(&session, result, true).await?;
    Ok(if session.is_skipped.load(Ordering::Relaxed) {
        PytestEnd::Skipped
    } else {
        PytestEnd::Returned
    })
}
