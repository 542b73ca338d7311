//! A client's process: requests and responses as lines, with a time limit for each. `preflight`
//! diagnoses clients that do not work.

mod assertions;
mod guest;

use std::{
    ffi::OsString,
    fmt,
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use futures_util::FutureExt;
use mvm_clock::timeout;
use mvm_lab_core::properties::PropertyLog;
use mvm_machine_core::process::{Child, Exit, Keeper, ProcessError};
use mvm_text::{duration::show, quoted};
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader},
    net::unix::pipe,
};

use self::{assertions::AssertionFiles, guest::GuestProcess};
use crate::protocol::Answer;

/// Python buffers its output to a pipe, and `flush=True` is easy to forget.
const UNBUFFERED: &str = "PYTHONUNBUFFERED";
/// The limit of a response.
const LINE_BYTES_MAX: u64 = 64 << 20;
/// The time for which a client that has closed its output may take to exit.
const END_TIMEOUT: Duration = Duration::from_secs(1);
/// The number of characters of a line that a message shows.
const LINE_CHARS_SHOWN: usize = 300;
/// The number of lines of standard error that a message shows: enough for a short Python traceback.
const LOG_LINES_SHOWN: usize = 12;
/// The length of the log's tail that is searched for these lines.
const LOG_BYTES_READ: u64 = 64 << 10;

/// The reason why a client could not be started.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    #[error(transparent)]
    Process(#[from] ProcessError),
    #[error("could not prepare the client: {0}")]
    Io(#[from] io::Error),
    #[error(transparent)]
    Agent(#[from] mvm_agent::client::AgentError),
}

/// The reason why a request has no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("{0}")]
    Silent(ResponseTimeout),
    #[error("{0}")]
    Ended(ProcessExit),
    #[error("the client wrote {}, which is not a response ({why}); write logs to standard error", quoted(.line))]
    Malformed { line: String, why: String },
}

/// A request that timed out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ResponseTimeout {
    allowed: Duration,
    /// Whether the process responded to an earlier request.
    has_responded: bool,
}

impl fmt::Display for ResponseTimeout {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "the client did not respond within {}",
            show(self.allowed)
        )?;
        if self.has_responded {
            Ok(())
        } else {
            formatter.write_str(
                "; it has never responded, so check that it ends each response with a newline and flushes standard output",
            )
        }
    }
}

/// The end of a client's process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProcessExit {
    /// `None` if the process has only closed its standard output.
    exit: Option<Exit>,
    /// The last lines that this process wrote to standard error.
    last_lines: Vec<String>,
}

impl fmt::Display for ProcessExit {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.exit {
            Some(exit) => write!(formatter, "the client ended with {exit}")?,
            None => formatter.write_str("the client closed its standard output")?,
        }
        if !self.last_lines.is_empty() {
            formatter.write_str("; its last lines on standard error:")?;
        }
        let mut lines = self.last_lines.iter();
        lines.try_for_each(|line| write!(formatter, "\n    {line}"))
    }
}

/// A running client. Dropping it kills the process, and all that it started.
pub(crate) struct ClientProcess {
    process: Process,
    output: BufReader<Box<dyn AsyncRead + Send + Sync + Unpin>>,
    log: PathBuf,
    /// The length of the log when this process started. Earlier processes wrote that part.
    log_start: u64,
    has_responded: bool,
}

enum Process {
    Host {
        child: Child,
        /// `None` once it is closed.
        input: Option<pipe::Sender>,
        /// Dropped after `child`, so that its last assertions are read.
        assertions: AssertionFiles,
    },
    Guest(GuestProcess),
}

impl ClientProcess {
    /// Starts a client in the clients' machine, and appends its standard error to `log`.
    pub(crate) async fn start_in(
        command: mvm_agent::client::Command,
        log: &Path,
    ) -> Result<ClientProcess, StartError> {
        let stderr = File::options().create(true).append(true).open(log)?;
        let log_start = stderr.metadata()?.len();
        let (process, output) = GuestProcess::start(command.env(UNBUFFERED, "1"), stderr).await?;
        Ok(ClientProcess {
            process: Process::Guest(process),
            output: BufReader::new(Box::new(output)),
            log: log.to_owned(),
            log_start,
            has_responded: false,
        })
    }

    /// Starts a client in a folder, and appends its standard error to `log`.
    pub(crate) fn start(
        command: &[OsString],
        folder: &Path,
        log: &Path,
    ) -> Result<ClientProcess, StartError> {
        let [program, arguments @ ..] = command else {
            return Err(io::Error::other("its command is empty").into());
        };
        let (theirs_in, ours_in) = io::pipe()?;
        let (ours_out, theirs_out) = io::pipe()?;
        let stderr = File::options().create(true).append(true).open(log)?;
        let log_start = stderr.metadata()?.len();
        let mut command = Command::new(program);
        command
            .args(arguments)
            .env(UNBUFFERED, "1")
            .stdin(theirs_in)
            .stdout(theirs_out)
            .stderr(stderr);
        let assertions = AssertionFiles::create(log.parent().unwrap_or(folder), &mut command)?;
        if !folder.as_os_str().is_empty() {
            command.current_dir(folder);
        }
        Ok(ClientProcess {
            process: Process::Host {
                child: Keeper::get()?.spawn(command, Vec::new())?,
                input: Some(pipe::Sender::from_owned_fd(ours_in.into())?),
                assertions,
            },
            output: BufReader::new(Box::new(pipe::Receiver::from_owned_fd(ours_out.into())?)),
            log: log.to_owned(),
            log_start,
            has_responded: false,
        })
    }

    /// Returns the pid of a client on the host.
    pub(crate) fn pid(&self) -> Option<u32> {
        match &self.process {
            Process::Host { child, .. } => Some(child.pid()),
            Process::Guest(_) => None,
        }
    }

    /// Passes the assertions of a client on the host to `log`. A machine reports its own.
    pub(crate) fn report_to(&self, log: PropertyLog, source: String) {
        if let Process::Host { assertions, .. } = &self.process {
            assertions.report_to(log, source);
        }
    }

    fn read_assertions(&self) {
        if let Process::Host { assertions, .. } = &self.process {
            assertions.read();
        }
    }

    /// Sends a request and waits for its response. After an error, the program must be dropped.
    pub(crate) async fn ask(
        &mut self,
        line: &str,
        allowed: Duration,
    ) -> Result<Answer, RequestError> {
        let unsolicited_output = self.unsolicited_output();
        let mut lines = unsolicited_output.split(|byte| *byte == b'\n');
        if let Some(unsolicited) = lines.find(|line| !is_ignored(line)) {
            return Err(RequestError::Malformed {
                line: shortened(unsolicited.trim_ascii()),
                why: "there was no request".to_owned(),
            });
        }
        let Ok(response) = timeout(allowed, self.exchange(line)).await else {
            let has_responded = self.has_responded;
            return Err(RequestError::Silent(ResponseTimeout {
                allowed,
                has_responded,
            }));
        };
        self.read_assertions();
        let Ok(response) = response else {
            return Err(RequestError::Ended(self.ending().await));
        };
        self.has_responded = true;
        serde_json::from_slice(&response).map_err(|error| RequestError::Malformed {
            line: shortened(&response),
            why: error.to_string(),
        })
    }

    /// Output since the last response. It would be taken for the next response, and shift all later
    /// ones.
    fn unsolicited_output(&mut self) -> Vec<u8> {
        let mut unsolicited_output = self.output.buffer().to_vec();
        let mut more = [0; rustix::pipe::PIPE_BUF];
        let read = self.output.get_mut().read(&mut more).now_or_never();
        unsolicited_output.extend_from_slice(&more[..read.and_then(Result::ok).unwrap_or(0)]);
        unsolicited_output
    }

    /// Returns the next line that is not ignored. An error means that the client has closed a pipe.
    async fn exchange(&mut self, line: &str) -> io::Result<Vec<u8>> {
        self.send(line).await?;
        loop {
            let mut response = Vec::new();
            let mut output = (&mut self.output).take(LINE_BYTES_MAX);
            output.read_until(b'\n', &mut response).await?;
            if !response.ends_with(b"\n") && output.limit() > 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            if !is_ignored(&response) {
                return Ok(response);
            }
        }
    }

    /// Sends a request without waiting for its response.
    pub(crate) async fn send(&mut self, line: &str) -> io::Result<()> {
        let line = format!("{line}\n");
        match &mut self.process {
            Process::Host { input: None, .. } => Err(io::ErrorKind::BrokenPipe.into()),
            Process::Host {
                input: Some(input), ..
            } => input.write_all(line.as_bytes()).await,
            Process::Guest(process) => process.write(line.as_bytes()).await,
        }
    }

    /// Appends the next piece of output, and returns its length: 0 at the end. Cancel safe.
    pub(crate) async fn receive(&mut self, output: &mut Vec<u8>) -> usize {
        self.output.read_buf(output).await.unwrap_or(0)
    }

    /// Returns the number of request bytes that the client has not read yet; `None` if that is
    /// unknown.
    pub(crate) fn unread_bytes(&self) -> Option<u64> {
        match &self.process {
            Process::Host { input, .. } => rustix::io::ioctl_fionread(input.as_ref()?).ok(),
            Process::Guest(_) => None,
        }
    }

    pub(crate) fn close_input(&mut self) {
        match &mut self.process {
            Process::Host { input, .. } => *input = None,
            Process::Guest(process) => process.close_input(),
        }
    }

    /// Describes the end of a client that has closed a pipe.
    pub(crate) async fn ending(&self) -> ProcessExit {
        let exit = match &self.process {
            Process::Host { child, .. } => timeout(END_TIMEOUT, child.wait()).await.ok(),
            Process::Guest(process) => timeout(END_TIMEOUT, process.wait()).await.ok().flatten(),
        };
        ProcessExit {
            exit,
            last_lines: last_lines(&self.log, self.log_start).unwrap_or_default(),
        }
    }
}

/// Returns whether a line of standard output is blank, or the notice of Antithesis's Python SDK.
pub(crate) fn is_ignored(line: &[u8]) -> bool {
    line.trim_ascii().is_empty() || line.starts_with(b"Assertion output will be sent to: ")
}

/// The last lines of a log after the offset `start`, without blank ones.
fn last_lines(log: &Path, start: u64) -> io::Result<Vec<String>> {
    let mut log = File::open(log)?;
    let length = log.metadata()?.len();
    log.seek(SeekFrom::Start(
        start.max(length.saturating_sub(LOG_BYTES_READ)),
    ))?;
    let mut end = Vec::new();
    log.take(LOG_BYTES_READ).read_to_end(&mut end)?;
    let lines = end.rsplit(|byte| *byte == b'\n');
    let lines = lines.filter(|line| !line.trim_ascii().is_empty());
    // Escape sequences must not reach the terminal.
    let printable = |line| shortened(line).replace(char::is_control, " ");
    let mut lines: Vec<String> = lines.take(LOG_LINES_SHOWN).map(printable).collect();
    lines.reverse();
    Ok(lines)
}

/// The part of a line that a message shows.
pub(crate) fn shortened(line: &[u8]) -> String {
    let line = String::from_utf8_lossy(line);
    line.trim_end().chars().take(LINE_CHARS_SHOWN).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::Completion;

    const TIMEOUT: Duration = Duration::from_secs(60);

    fn start(script: &str, folder: &Path) -> ClientProcess {
        let command = ["sh", "-c", script].map(OsString::from);
        ClientProcess::start(&command, folder, &folder.join("client-0.log")).unwrap()
    }

    #[tokio::test]
    async fn a_client_answers_line_by_line() {
        let folder = tempfile::tempdir().unwrap();
        let script = r#"while read -r line; do echo "{\"type\":\"ok\",\"value\":$line}"; done"#;
        let mut client = start(script, folder.path());
        for number in 1..4 {
            let answer = client.ask(&number.to_string(), TIMEOUT).await.unwrap();
            assert_eq!((answer.end, answer.value), (Completion::Ok, number.into()));
        }
    }

    #[tokio::test]
    async fn blank_lines_and_crlf_are_accepted() {
        let folder = tempfile::tempdir().unwrap();
        let script =
            r#"while read -r line; do printf '\r\n{"type":"ok","value":%s}\r\n\n' $line; done"#;
        let mut client = start(script, folder.path());
        for number in 1..4 {
            let answer = client.ask(&number.to_string(), TIMEOUT).await.unwrap();
            assert_eq!(answer, Answer::ok(number.into()));
        }
    }

    #[tokio::test]
    async fn assertions_arrive_from_both_files_also_without_a_request() {
        let folder = tempfile::tempdir().unwrap();
        for file in [
            "$ANTITHESIS_SDK_LOCAL_OUTPUT",
            "$ANTITHESIS_OUTPUT_DIR/sdk.jsonl",
        ] {
            let script = r#"printf 'Assertion output will be sent to: "x"\n\n'
                echo '{"antithesis_setup":{"status":"complete"}}' > "FILE"
                read -r line; echo '{"type":"ok"}'"#;
            let mut client = start(&script.replace("FILE", file), folder.path());
            let log = PropertyLog::new(mvm_clock::Instant::now(), drop);
            client.report_to(log.clone(), "client 0".to_owned());
            timeout(TIMEOUT, log.setup_complete()).await.unwrap();
            client.ask("{}", TIMEOUT).await.unwrap();
        }
    }

    #[tokio::test]
    async fn python_needs_no_flush() {
        let folder = tempfile::tempdir().unwrap();
        let script = r#"exec python3 -c 'import sys
for line in sys.stdin: print("{\"type\":\"ok\"}")'"#;
        let mut client = start(script, folder.path());
        client.ask("{}", TIMEOUT).await.unwrap();
    }

    #[tokio::test]
    async fn a_lost_client_is_described() {
        let folder = tempfile::tempdir().unwrap();
        let ask = async |script: &str| {
            let mut client = start(script, folder.path());
            client.ask("{}", TIMEOUT).await.unwrap_err().to_string()
        };
        let nonsense = ask("echo hello; sleep 60").await;
        assert!(
            nonsense.starts_with("the client wrote \"hello\", which is not a response"),
            "{nonsense}"
        );
        assert_eq!(
            ask(r"printf 'Traceback\n  line 1\n\nError\n' >&2; exit 3").await,
            "the client ended with exit code 3; its last lines on standard error:\n    Traceback\n      line 1\n    Error"
        );
        // The log still has the lines of the process before.
        assert_eq!(ask("exit 4").await, "the client ended with exit code 4");
        let long = ask("seq 100 >&2").await;
        assert_eq!(long.lines().count(), 1 + LOG_LINES_SHOWN);
        assert!(long.ends_with("99\n    100"), "{long}");
    }

    #[tokio::test]
    async fn flushing_is_mentioned_only_until_the_first_response() {
        let folder = tempfile::tempdir().unwrap();
        let briefly = Duration::from_millis(50);
        let mut client = start("sleep 60", folder.path());
        let never = client.ask("{}", briefly).await.unwrap_err().to_string();
        assert!(never.contains("flushes"), "{never}");
        let mut client = start(
            r#"read -r line; echo '{"type":"ok"}'; sleep 60"#,
            folder.path(),
        );
        client.ask("{}", TIMEOUT).await.unwrap();
        let later = client.ask("{}", briefly).await.unwrap_err().to_string();
        assert_eq!(later, "the client did not respond within 50ms");
    }

    #[tokio::test]
    async fn an_answer_too_many_is_not_taken_for_the_next() {
        let folder = tempfile::tempdir().unwrap();
        let script = r#"while read -r line; do printf '{"type":"ok"}\n{"type":"ok"}\n'; done"#;
        let mut client = start(script, folder.path());
        client.ask("{}", TIMEOUT).await.unwrap();
        let text = client.ask("{}", TIMEOUT).await.unwrap_err().to_string();
        assert!(text.contains("there was no request"), "{text}");
    }

    /// Serves one register over HTTP, one connection at a time.
    async fn keep_a_value(listener: tokio::net::TcpListener) {
        let mut kept = "null".to_owned();
        while let Ok((stream, _)) = listener.accept().await {
            let mut stream = BufReader::new(stream);
            let (mut line, mut length) = (String::new(), 0);
            stream.read_line(&mut line).await.unwrap();
            let writes = line.starts_with("PUT");
            while line != "\r\n" {
                line.clear();
                stream.read_line(&mut line).await.unwrap();
                if let Some(text) = line.to_lowercase().strip_prefix("content-length:") {
                    length = text.trim().parse().unwrap();
                }
            }
            let mut body = vec![0; length];
            stream.read_exact(&mut body).await.unwrap();
            if writes {
                kept = String::from_utf8(body).unwrap();
            }
            let answer = format!("HTTP/1.0 200 OK\r\n\r\n{kept}");
            stream.write_all(answer.as_bytes()).await.unwrap();
        }
    }

    #[tokio::test]
    async fn the_client_in_the_documentation_works() {
        let page = include_str!("../../../docs/guides/write-a-client.md");
        let client = page.split("```python\n").nth(1).unwrap();
        let client = client.split("```").next().unwrap();
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("client.py"), client).unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let serving = tokio::spawn(keep_a_value(listener));
        let mut client = start("exec python3 client.py", folder.path());
        let open = format!(r#"{{"f":"open","key":null,"value":{{"address":"{address}"}}}}"#);
        for (line, expected) in [
            (open.as_str(), r#"{"type":"ok","value":null}"#),
            (
                r#"{"f":"read","key":"k1","value":null}"#,
                r#"{"type":"ok","value":null}"#,
            ),
            (
                r#"{"f":"write","key":"k1","value":7}"#,
                r#"{"type":"ok","value":null}"#,
            ),
            (
                r#"{"f":"read","key":"k1","value":null}"#,
                r#"{"type":"ok","value":7}"#,
            ),
            (
                r#"{"f":"cas","key":"k1","value":[7,8]}"#,
                r#"{"type":"fail","value":null,"error":"unsupported"}"#,
            ),
        ] {
            let answer = client.ask(line, TIMEOUT).await.unwrap();
            assert_eq!(serde_json::to_string(&answer).unwrap(), expected, "{line}");
        }
        serving.abort();
    }

    #[test]
    fn a_program_that_is_missing_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let command = [OsString::from("no-such-client")];
        let log = folder.path().join("client-0.log");
        let error = ClientProcess::start(&command, folder.path(), &log)
            .err()
            .unwrap();
        assert!(error.to_string().contains("no-such-client"), "{error}");
    }
}
