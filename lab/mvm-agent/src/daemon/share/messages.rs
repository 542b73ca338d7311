//! Serves [`crate::sdk::MESSAGES`]: a FUSE file system that is one file, and always empty.
//!
//! A write that ends a line returns when the host has acknowledged the line. Unfinished lines stay
//! here, apart for each open file, so the host keeps no state that a checkpoint would have to save.
//!
//! Closing the file ends a line. Writers wait during a checkpoint, after which the agent repeats
//! the lines that were not acknowledged; a repeated assertion changes nothing.

use std::collections::{BTreeMap, VecDeque};

use rustix::io::Errno;

use super::fuse::{self, HEADER_BYTES, answer, u32_at, u64_at};
use crate::protocol::SHARED_DATA_BYTES_MAX;
use crate::sdk::MARKER;

const GETATTR: u32 = 3;
const SETATTR: u32 = 4;
const OPEN: u32 = 14;
const READ: u32 = 15;
const WRITE: u32 = 16;
const STATFS: u32 = 17;
const RELEASE: u32 = 18;
/// The content of a write follows `struct fuse_write_in`.
const CONTENT_OFFSET: usize = HEADER_BYTES + 40;
const OPEN_DIRECT_IO: u32 = 1;
/// Protects the agent's memory. The host warns of a longer line, since it is cut.
const LINE_BYTES_MAX: usize = 16 << 20;

/// The state of the file, without I/O.
#[derive(Default)]
pub(super) struct MessageFile {
    /// By handle.
    unfinished: BTreeMap<u64, Vec<u8>>,
    /// Whole lines, each batch with the reply that waits for it.
    batches: VecDeque<(Vec<u8>, Vec<u8>)>,
    /// The bytes of the first batch that this session has sent.
    sent: usize,
    awaits_host: bool,
    /// A machine outside a lab never has a session, and discards its messages.
    has_host: bool,
}

impl MessageFile {
    /// Takes a request of the kernel, and returns the reply if it is due at once.
    pub(super) fn take_request(&mut self, request: &[u8]) -> Option<Vec<u8>> {
        let unique = fuse::question(request)?;
        let reply = |words: &[u32]| {
            let content = Vec::from_iter(words.iter().flat_map(|word| word.to_ne_bytes()));
            answer(unique, 0, &content)
        };
        let handle = u64_at(request, HEADER_BYTES);
        match u32_at(request, 4)? {
            GETATTR | SETATTR => {
                // `struct fuse_attr_out` with an inode number, a mode and a link.
                let mut words = [0; 26];
                (words[4], words[19], words[20]) = (1, libc::S_IFREG | 0o666, 1);
                Some(reply(&words))
            }
            // The request's number is the new handle.
            OPEN => Some(reply(&[
                unique as u32,
                (unique >> 32) as u32,
                OPEN_DIRECT_IO,
                0,
            ])),
            READ => Some(reply(&[])),
            STATFS => Some(reply(&[0; 20])),
            WRITE => {
                let content = request.get(CONTENT_OFFSET..)?;
                let lines = self.finish_lines(handle?, content);
                self.queue(lines, reply(&[content.len() as u32, 0]))
            }
            RELEASE => {
                let mut line = self.unfinished.remove(&handle?).unwrap_or_default();
                if !line.is_empty() {
                    line.push(b'\n');
                }
                self.queue(line, reply(&[]))
            }
            _ => Some(fuse::refusal(unique, Errno::NOSYS)),
        }
    }

    /// Returns a packet for the host, once it has acknowledged the previous one.
    pub(super) fn next_packet(&mut self) -> Option<Vec<u8>> {
        let (lines, _) = self.batches.front().filter(|_| !self.awaits_host)?;
        let chunk = lines[self.sent..].chunks(SHARED_DATA_BYTES_MAX).next()?;
        self.sent += chunk.len();
        self.awaits_host = true;
        Some([&MARKER, chunk].concat())
    }

    /// Takes an acknowledgement, and returns the reply that has waited for it.
    pub(super) fn acknowledge(&mut self) -> Option<Vec<u8>> {
        self.awaits_host = false;
        let sent = self.sent;
        let (_, reply) = self
            .batches
            .pop_front_if(|(lines, _)| lines.len() == sent)?;
        self.sent = 0;
        Some(reply)
    }

    /// Begins a new session, which gets the first batch from its start.
    pub(super) fn rewind(&mut self) {
        (self.sent, self.awaits_host, self.has_host) = (0, false, true);
    }

    /// Appends to an open file, and returns the lines that are now whole.
    fn finish_lines(&mut self, handle: u64, content: &[u8]) -> Vec<u8> {
        let unfinished = self.unfinished.entry(handle).or_default();
        unfinished.truncate(LINE_BYTES_MAX);
        unfinished.extend(content);
        let Some(rest) = content.iter().rev().position(|byte| *byte == b'\n') else {
            return Vec::new();
        };
        let rest = unfinished.split_off(unfinished.len() - rest);
        std::mem::replace(unfinished, rest)
    }

    fn queue(&mut self, lines: Vec<u8>, reply: Vec<u8>) -> Option<Vec<u8>> {
        if lines.is_empty() || !self.has_host {
            return Some(reply);
        }
        self.batches.push_back((lines, reply));
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connected() -> MessageFile {
        let mut file = MessageFile::default();
        file.rewind();
        file
    }

    /// Returns whether the request has to wait.
    fn waits(file: &mut MessageFile, opcode: u32, handle: u8, content: &[u8]) -> bool {
        let mut header = [0; CONTENT_OFFSET];
        header[4..8].copy_from_slice(&opcode.to_ne_bytes());
        header[HEADER_BYTES] = handle;
        file.take_request(&[&header, content].concat()).is_none()
    }

    /// Returns what the host gets before the next reply.
    fn deliver(file: &mut MessageFile) -> Vec<u8> {
        let mut received = Vec::new();
        loop {
            received.extend(&file.next_packet().unwrap()[MARKER.len()..]);
            assert_eq!(file.next_packet(), None);
            if file.acknowledge().is_some() {
                return received;
            }
        }
    }

    #[test]
    fn writers_do_not_interleave_and_a_close_ends_the_line() {
        let mut file = connected();
        assert!(!waits(&mut file, WRITE, 1, b"o"));
        assert!(waits(&mut file, WRITE, 2, b"two\n"));
        assert!(waits(&mut file, WRITE, 1, b"ne\nrest"));
        assert!(waits(&mut file, RELEASE, 1, b""));
        assert!(!waits(&mut file, RELEASE, 2, b""));
        for line in ["two\n", "one\n", "rest\n"] {
            assert_eq!(deliver(&mut file), line.as_bytes());
        }
        assert!(file.unfinished.is_empty());
    }

    #[test]
    fn a_long_line_is_bounded_and_a_new_session_gets_it_from_its_start() {
        let mut file = connected();
        for _ in 0..2 {
            assert!(!waits(&mut file, WRITE, 1, &vec![b'a'; LINE_BYTES_MAX]));
        }
        assert!(waits(&mut file, WRITE, 1, b"\n"));
        file.next_packet().unwrap();
        file.rewind();
        assert_eq!(deliver(&mut file).len(), LINE_BYTES_MAX + 1);
    }

    #[test]
    fn writers_do_not_wait_outside_a_lab() {
        assert!(!waits(&mut MessageFile::default(), WRITE, 1, b"one\n"));
    }
}
