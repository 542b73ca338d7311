//! The tape of a run: all that its QEMUs answered, in order. Against it, the lab runs again without
//! any QEMU.

use std::sync::Arc;

use mvm_stepper::protocol::Barrier;
use parking_lot::Mutex;

use crate::process::Exit;

/// What a QEMU answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Barrier(Barrier),
    /// It waits for a disk.
    Blocked,
    /// It has done what it was asked, or has refused to.
    Done(bool),
    /// It has closed its socket, or did not answer in time.
    Gone,
    Exit(Exit),
}

/// An answer, and the state of the wires with it.
pub(super) struct Reply {
    pub(super) answer: Answer,
    /// What QEMU wrote, by the wire's index.
    pub(super) output: Vec<(usize, Vec<u8>)>,
    /// The wires with input that QEMU has not read, if that was looked at.
    pub(super) unread: Option<Vec<usize>>,
}

impl From<Answer> for Reply {
    fn from(answer: Answer) -> Reply {
        Reply {
            answer,
            output: Vec::new(),
            unread: None,
        }
    }
}

/// The replies between two saved states, which all later states share.
#[derive(Default)]
pub(super) struct Segment {
    /// With the machine's number.
    replies: Vec<(u64, Reply)>,
    pub(super) bytes: u64,
}

/// A run's tape. Clones are the same tape. By default it records nothing.
#[derive(Clone, Default)]
pub(super) struct Tape(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    segments: Vec<Arc<Segment>>,
    /// The segment and the reply to play next.
    next: (usize, usize),
    is_mismatched: bool,
    recording: Option<Segment>,
    bytes_left: u64,
}

impl Tape {
    /// Returns a tape that plays `segments`, and then records until it has `bytes_max`.
    pub(super) fn new(segments: Vec<Arc<Segment>>, bytes_max: u64) -> Tape {
        let bytes = segments.iter().map(|segment| segment.bytes).sum();
        Tape(Arc::new(Mutex::new(State {
            segments,
            recording: Some(Segment::default()),
            bytes_left: bytes_max.saturating_sub(bytes),
            ..State::default()
        })))
    }

    pub(super) fn record(&self, machine: u64, reply: Reply) {
        let state = &mut *self.0.lock();
        let Some(segment) = &mut state.recording else {
            return;
        };
        let output: usize = reply.output.iter().map(|(_, bytes)| bytes.len()).sum();
        let bytes = (size_of::<(u64, Reply)>() + output) as u64;
        segment.replies.push((machine, reply));
        segment.bytes += bytes;
        match state.bytes_left.checked_sub(bytes) {
            Some(left) => state.bytes_left = left,
            None => state.recording = None,
        }
    }

    /// Ends the recording, after something that a tape cannot repeat.
    pub(super) fn stop(&self) {
        self.0.lock().recording = None;
    }

    /// Shows the next reply. If that is not this machine's, the lab has left the tape.
    pub(super) fn play(&self, machine: u64, take: impl FnOnce(&Reply) -> Answer) -> Answer {
        let state = &mut *self.0.lock();
        let (index, place) = state.next;
        match state.segments.get(index) {
            Some(segment) if segment.replies[place].0 == machine && !state.is_mismatched => {
                let is_last = place + 1 == segment.replies.len();
                state.next = if is_last {
                    (index + 1, 0)
                } else {
                    (index, place + 1)
                };
                take(&segment.replies[place].1)
            }
            _ => {
                state.is_mismatched = true;
                Answer::Gone
            }
        }
    }

    pub(super) fn is_mismatched(&self) -> bool {
        self.0.lock().is_mismatched
    }

    pub(super) fn is_played(&self) -> bool {
        let state = self.0.lock();
        state.next.0 == state.segments.len()
    }

    /// Returns all of the tape so far, unless its recording has ended.
    pub(super) fn cut(&self) -> Option<Vec<Arc<Segment>>> {
        let mut state = self.0.lock();
        let mut segment = std::mem::take(state.recording.as_mut()?);
        if !segment.replies.is_empty() {
            segment.replies.shrink_to_fit();
            state.segments.push(Arc::new(segment));
        }
        Some(state.segments.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tape_plays_only_in_the_recorded_order() {
        let recording = Tape::new(Vec::new(), 1000);
        recording.record(1, Answer::Blocked.into());
        recording.cut();
        recording.record(2, Answer::Done(true).into());
        let play = |order: [u64; 2]| {
            let tape = Tape::new(recording.cut().unwrap(), 1000);
            let answers = order.map(|machine| tape.play(machine, |reply| reply.answer));
            (answers, tape.is_played(), tape.is_mismatched())
        };
        assert_eq!(
            play([1, 2]),
            ([Answer::Blocked, Answer::Done(true)], true, false)
        );
        assert_eq!(play([2, 1]), ([Answer::Gone; 2], false, true));
    }

    #[test]
    fn a_tape_that_outgrows_its_memory_is_given_up() {
        let tape = Tape::new(Vec::new(), 1000);
        let output = vec![(0, vec![0; 1000])];
        tape.record(
            1,
            Reply {
                output,
                ..Answer::Blocked.into()
            },
        );
        assert!(tape.cut().is_none());
    }
}
