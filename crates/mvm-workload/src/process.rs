//! A client's process: asked by lines, with a time limit for each answer, and ended with the run.

use std::{
    ffi::OsString,
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use mvm_machine::process::{Child, Keeper, ProcessError};
use mvm_text::{duration::show, quoted};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::unix::pipe,
    time::timeout,
};

use crate::protocol::Answer;

/// Longer answers are none.
const LINE_BYTES_MAX: u64 = 64 << 20;
/// How long a client that has closed its output may take to end.
const END_ALLOWED: Duration = Duration::from_secs(1);
/// What a message shows of a line or of a log.
const SHOWN: usize = 300;
/// The last line of a log is looked for in so much of it.
const LOG_BYTES_READ: u64 = 64 << 10;

/// Why there is no client.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    #[error(transparent)]
    Process(#[from] ProcessError),
    #[error("could not prepare the client: {0}")]
    Io(#[from] io::Error),
}

/// Why there is no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Lost {
    #[error("it did not answer within {}", show(*.0))]
    Silent(Duration),
    #[error("it ended{0}")]
    Ended(String),
    #[error("it wrote {}, which is not an answer: {why}", quoted(.line))]
    Nonsense { line: String, why: String },
}

/// A client that runs. Dropping it kills it, and whatever it started.
pub(crate) struct Program {
    child: Child,
    input: pipe::Sender,
    output: BufReader<pipe::Receiver>,
    log: PathBuf,
}

impl Program {
    /// Starts a client in a folder; what it writes to standard error is added to `log`.
    pub(crate) fn start(
        command: &[OsString],
        folder: &Path,
        log: &Path,
    ) -> Result<Program, StartError> {
        let [program, arguments @ ..] = command else {
            return Err(io::Error::other("its command is empty").into());
        };
        let (theirs_in, ours_in) = io::pipe()?;
        let (ours_out, theirs_out) = io::pipe()?;
        let stderr = File::options().create(true).append(true).open(log)?;
        let mut command = Command::new(program);
        command
            .args(arguments)
            .stdin(theirs_in)
            .stdout(theirs_out)
            .stderr(stderr);
        if !folder.as_os_str().is_empty() {
            command.current_dir(folder);
        }
        Ok(Program {
            child: Keeper::get()?.spawn(command, Vec::new())?,
            input: pipe::Sender::from_owned_fd(ours_in.into())?,
            output: BufReader::new(pipe::Receiver::from_owned_fd(ours_out.into())?),
            log: log.to_owned(),
        })
    }

    /// Asks one line. After an error nothing more can be asked.
    pub(crate) async fn ask(&mut self, line: &str, allowed: Duration) -> Result<Answer, Lost> {
        let unasked = self.unasked();
        if !unasked.is_empty() {
            return Err(Lost::Nonsense {
                line: shortened(&unasked),
                why: "nothing was asked".to_owned(),
            });
        }
        let answered = timeout(allowed, self.exchange(line)).await;
        let answer = match answered {
            Err(_elapsed) => return Err(Lost::Silent(allowed)),
            // It has closed its end.
            Ok(Err(_)) => return Err(self.ended().await),
            Ok(Ok(answer)) => answer,
        };
        if !answer.ends_with(b"\n") && (answer.len() as u64) < LINE_BYTES_MAX {
            return Err(self.ended().await);
        }
        serde_json::from_slice(&answer).map_err(|error| Lost::Nonsense {
            line: shortened(&answer),
            why: error.to_string(),
        })
    }

    /// What the client wrote since its last answer. It would be taken for the next one, and all later answers for those to the
    /// questions before.
    fn unasked(&self) -> Vec<u8> {
        let mut unasked = self.output.buffer().to_vec();
        let mut more = [0; SHOWN];
        let count = self.output.get_ref().try_read(&mut more).unwrap_or(0);
        unasked.extend_from_slice(&more[..count]);
        unasked
    }

    async fn exchange(&mut self, line: &str) -> io::Result<Vec<u8>> {
        self.input.write_all(format!("{line}\n").as_bytes()).await?;
        let mut answer = Vec::new();
        let mut output = (&mut self.output).take(LINE_BYTES_MAX);
        output.read_until(b'\n', &mut answer).await?;
        Ok(answer)
    }

    async fn ended(&self) -> Lost {
        let how = match timeout(END_ALLOWED, self.child.wait()).await {
            Ok(exit) => format!(" with {exit}"),
            Err(_elapsed) => " its output".to_owned(),
        };
        let said = end_of(&self.log).unwrap_or_default();
        let said = String::from_utf8_lossy(&said);
        let last = said.trim_end().lines().next_back().unwrap_or_default();
        Lost::Ended(match last {
            "" => how,
            last => format!(
                "{how}, and last wrote {}",
                quoted(shortened(last.as_bytes()))
            ),
        })
    }
}

fn end_of(log: &Path) -> io::Result<Vec<u8>> {
    let mut log = File::open(log)?;
    let length = log.metadata()?.len();
    log.seek(SeekFrom::Start(length.saturating_sub(LOG_BYTES_READ)))?;
    let mut end = Vec::new();
    log.take(LOG_BYTES_READ).read_to_end(&mut end)?;
    Ok(end)
}

fn shortened(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    text.trim_end().chars().take(SHOWN).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::End;

    const ALLOWED: Duration = Duration::from_secs(60);

    fn start(script: &str, folder: &Path) -> Program {
        let command = ["sh", "-c", script].map(OsString::from);
        Program::start(&command, folder, &folder.join("client-0.log")).unwrap()
    }

    #[tokio::test]
    async fn a_client_answers_line_by_line() {
        let folder = tempfile::tempdir().unwrap();
        let script = r#"while read -r line; do echo "{\"type\":\"ok\",\"value\":$line}"; done"#;
        let mut client = start(script, folder.path());
        for number in 1..4 {
            let answer = client.ask(&number.to_string(), ALLOWED).await.unwrap();
            assert_eq!((answer.end, answer.value), (End::Ok, number.into()));
        }
    }

    #[tokio::test]
    async fn what_is_no_answer_is_told() {
        let folder = tempfile::tempdir().unwrap();
        let ask = async |script: &str, allowed| {
            let mut client = start(script, folder.path());
            client.ask("{}", allowed).await.unwrap_err().to_string()
        };
        let nonsense = ask("echo hello; sleep 60", ALLOWED).await;
        assert!(
            nonsense.starts_with("it wrote \"hello\", which is not an answer"),
            "{nonsense}"
        );
        let dead = ask("echo oh no >&2; exit 3", ALLOWED).await;
        assert_eq!(dead, "it ended with exit code 3, and last wrote \"oh no\"");
        let silent = ask("sleep 60", Duration::from_millis(50)).await;
        assert_eq!(silent, "it did not answer within 50ms");
    }

    #[tokio::test]
    async fn an_answer_too_many_is_not_taken_for_the_next() {
        let folder = tempfile::tempdir().unwrap();
        let script = r#"while read -r line; do printf '{"type":"ok"}\n{"type":"ok"}\n'; done"#;
        let mut client = start(script, folder.path());
        client.ask("{}", ALLOWED).await.unwrap();
        let told = client.ask("{}", ALLOWED).await.unwrap_err().to_string();
        assert!(told.ends_with("nothing was asked"), "{told}");
    }

    /// Keeps one value, and is asked by one connection after the other.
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
                if let Some(told) = line.to_lowercase().strip_prefix("content-length:") {
                    length = told.trim().parse().unwrap();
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
        let page = include_str!("../../../docs/workloads.md");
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
            let answer = client.ask(line, ALLOWED).await.unwrap();
            assert_eq!(serde_json::to_string(&answer).unwrap(), expected, "{line}");
        }
        serving.abort();
    }

    #[test]
    fn a_program_that_is_missing_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let command = [OsString::from("no-such-client")];
        let log = folder.path().join("client-0.log");
        let error = Program::start(&command, folder.path(), &log).err().unwrap();
        assert!(error.to_string().contains("no-such-client"), "{error}");
    }
}
