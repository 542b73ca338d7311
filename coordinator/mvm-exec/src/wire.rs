//! The messages between a node and a supervisor, framed for a Unix stream socket. The I/O is in
//! `job` and `supervisor`.
//!
//! A frame is a little-endian `u32` length, followed by one message in postcard's format. Both
//! ends must be of the same version, which [`HELLO`] checks; a node runs its own executable as the
//! supervisor.
//!
//! A reader treats a malformed frame as the death of its peer and obeys no later frame, because
//! the job may have gained access to the socket.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::spec::{Directory, DiskPriority, Priority, Spec};
use crate::{Outcome, OutputLimits};

/// The maximum frame size. It exceeds the kernel's limit for arguments and environment.
pub(crate) const FRAME_BYTES_MAX: usize = 8 << 20;

/// The handshake that identifies a process as a supervisor of this version.
pub(crate) const HELLO: &[u8] = b"mvm-exec 2";

/// A frame is too long, or does not hold exactly one message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a malformed frame of {bytes} bytes with tag {tag}")]
pub(crate) struct MalformedFrame {
    tag: u8,
    bytes: usize,
}

/// A message from the node to the supervisor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SupervisorOrder {
    /// Probe the isolation that this host supports, and send [`SupervisorReport::ProbeResult`].
    Probe,
    /// Run this job.
    Start(Box<JobSetup>),
    /// Send SIGTERM to the job, and SIGKILL after the grace period.
    Cancel,
    /// Kill the job at once.
    Kill,
}

/// A job and the isolation to run it in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JobSetup {
    pub(crate) namespace: bool,
    /// The parent of the job's control group, if a control group limits its memory.
    pub(crate) control_group: Option<OsString>,
    #[serde(with = "SpecFormat")]
    pub(crate) spec: Spec,
}

/// A message from the supervisor to the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SupervisorReport {
    Hello(Vec<u8>),
    ProbeResult(ProbeResult),
    /// The job runs, in this directory.
    Started(#[serde(with = "path_bytes")] PathBuf),
    Ended(#[serde(with = "OutcomeFormat")] Outcome),
}

/// The isolation that is available to a supervisor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProbeResult {
    /// A PID namespace can be created.
    pub(crate) namespace: bool,
    /// The PID namespace needs a user namespace.
    pub(crate) user_namespace: bool,
    /// The PID namespace has its own `/proc`.
    pub(crate) own_proc: bool,
    /// The error, if no PID namespace can be created.
    pub(crate) reason: String,
}

/// Encodes a message as a frame, which may exceed [`FRAME_BYTES_MAX`].
pub(crate) fn encode(message: &impl Serialize) -> Vec<u8> {
    let body = postcard::to_vec(message).expect("every message can be serialized");
    let length = u32::try_from(body.len()).unwrap_or(u32::MAX);
    [&length.to_le_bytes(), body.as_slice()].concat()
}

/// Removes the first frame from `buffer` and decodes it. Returns `None` while it is incomplete.
pub(crate) fn take_message<T: DeserializeOwned>(
    buffer: &mut Vec<u8>,
) -> Result<Option<T>, MalformedFrame> {
    let Some((head, rest)) = buffer.split_first_chunk::<4>() else {
        return Ok(None);
    };
    let bytes = u32::from_le_bytes(*head) as usize;
    let tag = rest.first().copied().unwrap_or(0);
    if bytes > FRAME_BYTES_MAX {
        return Err(MalformedFrame { tag, bytes });
    }
    let Some(body) = rest.get(..bytes) else {
        return Ok(None);
    };
    let Ok((message, [])) = postcard::take_from_bytes(body) else {
        return Err(MalformedFrame { tag, bytes });
    };
    buffer.drain(..4 + bytes);
    Ok(Some(message))
}

// Remote derives keep serde, and so this format, out of the crate's public interface.

#[derive(Serialize, Deserialize)]
#[serde(remote = "Spec")]
struct SpecFormat {
    program: OsString,
    arguments: Vec<OsString>,
    #[serde(with = "DirectoryFormat")]
    directory: Directory,
    environment: Vec<(OsString, OsString)>,
    time_limit: Option<Duration>,
    memory_limit: Option<u64>,
    // The node limits and masks the output, so the supervisor needs neither field.
    #[serde(skip)]
    output: OutputLimits,
    #[serde(skip)]
    secrets: Vec<Vec<u8>>,
    kill_grace: Duration,
    linger: Duration,
    #[serde(with = "PriorityFormat")]
    priority: Priority,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Directory")]
enum DirectoryFormat {
    Given(#[serde(with = "path_bytes")] PathBuf),
    Private {
        #[serde(with = "path_bytes")]
        under: PathBuf,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Priority")]
struct PriorityFormat {
    nice: u8,
    #[serde(with = "DiskPriorityFormat")]
    disk: DiskPriority,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "DiskPriority")]
enum DiskPriorityFormat {
    Unchanged,
    Low,
    Idle,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Outcome")]
enum OutcomeFormat {
    Exited(i32),
    Signalled(i32),
    TimedOut,
    Cancelled,
    OutOfMemory,
    CouldNotStart { reason: String },
    Lost { reason: String },
}

/// serde's own format for paths rejects those that are not UTF-8.
mod path_bytes {
    use std::ffi::OsString;
    use std::path::{Path, PathBuf};

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<S: Serializer>(path: &Path, target: S) -> Result<S::Ok, S::Error> {
        path.as_os_str().serialize(target)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(source: D) -> Result<PathBuf, D::Error> {
        OsString::deserialize(source).map(PathBuf::from)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStringExt;

    use super::*;

    fn start() -> SupervisorOrder {
        let mut spec = Spec::script("echo")
            .env("A", OsString::from_vec(vec![0xff, b'=']))
            .time_limit(Duration::from_millis(7))
            .memory_limit(99)
            .priority(Priority {
                nice: 5,
                disk: DiskPriority::Idle,
            });
        spec.directory = Directory::Given(OsString::from_vec(b"/x \xff".to_vec()).into());
        SupervisorOrder::Start(Box::new(JobSetup {
            namespace: true,
            control_group: Some("/sys/fs/cgroup".into()),
            spec,
        }))
    }

    fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<Option<T>, MalformedFrame> {
        let length = u32::try_from(body.len()).unwrap();
        take_message(&mut [&length.to_le_bytes(), body].concat())
    }

    #[test]
    fn secrets_are_not_sent_to_the_supervisor() {
        let SupervisorOrder::Start(mut job) = start() else {
            unreachable!()
        };
        job.spec.secrets.push(b"password".to_vec());
        assert_eq!(encode(&SupervisorOrder::Start(job)), encode(&start()));
    }

    #[test]
    fn orders_read_back() {
        let plain = SupervisorOrder::Start(Box::new(JobSetup {
            namespace: false,
            control_group: None,
            spec: Spec::program("true"),
        }));
        for order in [
            SupervisorOrder::Probe,
            start(),
            plain,
            SupervisorOrder::Cancel,
            SupervisorOrder::Kill,
        ] {
            let mut buffer = encode(&order);
            assert_eq!(take_message(&mut buffer), Ok(Some(order)));
            assert_eq!(buffer, [0; 0]);
        }
    }

    #[test]
    fn reports_read_back() {
        let reason = "because".to_owned();
        let outcomes = [
            Outcome::Exited(255),
            Outcome::Signalled(9),
            Outcome::TimedOut,
            Outcome::Cancelled,
            Outcome::OutOfMemory,
            Outcome::CouldNotStart {
                reason: reason.clone(),
            },
            Outcome::Lost {
                reason: reason.clone(),
            },
        ];
        let probed = SupervisorReport::ProbeResult(ProbeResult {
            namespace: true,
            user_namespace: false,
            own_proc: true,
            reason,
        });
        let others = [
            SupervisorReport::Hello(HELLO.to_vec()),
            SupervisorReport::Started("/a".into()),
            probed,
        ];
        for report in others
            .into_iter()
            .chain(outcomes.map(SupervisorReport::Ended))
        {
            let mut buffer = encode(&report);
            assert_eq!(take_message(&mut buffer), Ok(Some(report)));
            assert_eq!(buffer, [0; 0]);
        }
    }

    #[test]
    fn a_frame_is_taken_when_it_is_whole() {
        let frame = encode(&start());
        let mut buffer = Vec::new();
        for byte in &frame[..frame.len() - 1] {
            buffer.push(*byte);
            assert_eq!(take_message::<SupervisorOrder>(&mut buffer), Ok(None));
        }
        buffer.extend(&frame[frame.len() - 1..]);
        buffer.extend([1, 0]);
        assert!(
            take_message::<SupervisorOrder>(&mut buffer)
                .unwrap()
                .is_some()
        );
        assert_eq!(buffer, [1, 0]);
    }

    #[test]
    fn what_is_cut_damaged_or_too_long_is_refused() {
        let body = encode(&start()).split_off(4);
        for length in 0..body.len() {
            assert!(
                decode::<SupervisorOrder>(&body[..length]).is_err(),
                "{length}"
            );
        }
        let longer = [body.as_slice(), &[0]].concat();
        assert!(decode::<SupervisorOrder>(&longer).is_err());
        assert!(decode::<SupervisorOrder>(b"?").is_err());
        assert!(decode::<SupervisorReport>(&[3, 9]).is_err());
        for position in 0..body.len() {
            let mut damaged = body.clone();
            damaged[position] = 0xff;
            let _ = decode::<SupervisorOrder>(&damaged);
        }
        assert!(take_message::<SupervisorOrder>(&mut vec![0, 0, 0, 0]).is_err());
        assert!(take_message::<SupervisorOrder>(&mut vec![0xff; 8]).is_err());
    }
}
