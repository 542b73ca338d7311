//! What of a job's output goes to the store: the first bytes of each stream as they come, the last ones at the end.

use mvm_exec::{Capture, OutputLimits, Stream};
use mvm_queue_core::{CHUNK_BYTES_MAX, LOG_BYTES_MAX};

/// A chunk in the log; its text is replicated as it is.
const CHUNK_BYTES: usize = CHUNK_BYTES_MAX / 2;

/// The end of a stream that is longer than the store keeps.
const LAST_BYTES: usize = 32 * 1024;

/// Room for what is said of bytes that are left out.
const REMARKS_BYTES: usize = 4 * 1024;

/// Output on its way to the store.
pub(super) struct Log {
    streams: [(Stream, Capture); 2],
    gathered: Vec<(Stream, Vec<u8>)>,
    /// Whether nothing comes any more.
    has_ended: bool,
}

impl Log {
    pub(super) fn new() -> Self {
        let store = usize::try_from(LOG_BYTES_MAX).unwrap_or(usize::MAX);
        let limits = OutputLimits {
            first_bytes: store / 2 - LAST_BYTES - REMARKS_BYTES,
            last_bytes: LAST_BYTES,
        };
        Self {
            streams: [Stream::Stdout, Stream::Stderr].map(|stream| (stream, Capture::new(limits))),
            gathered: Vec::new(),
            has_ended: false,
        }
    }

    /// Takes output, all of it or what the store has room for.
    pub(super) fn push(&mut self, stream: Stream, bytes: &[u8]) {
        let [stdout, stderr] = &mut self.streams;
        let (_, capture) = match stream {
            Stream::Stdout => stdout,
            Stream::Stderr => stderr,
        };
        let first = capture.push(bytes);
        gather(&mut self.gathered, stream, first);
    }

    /// Takes what there is to be written now. Readers see chunk by chunk, so the first bytes of a character wait for the others.
    pub(super) fn take(&mut self) -> Vec<(Stream, Vec<u8>)> {
        let mut taken = std::mem::take(&mut self.gathered);
        if self.has_ended {
            return taken;
        }
        for (stream, _) in &self.streams {
            let last = taken.iter_mut().rev().find(|(of, _)| of == stream);
            if let Some((_, chunk)) = last {
                let begun = chunk.split_off(whole(chunk));
                if !begun.is_empty() {
                    self.gathered.push((*stream, begun));
                }
            }
        }
        taken.retain(|(_, chunk)| !chunk.is_empty());
        taken
    }

    /// Whether the store has no room for some of it.
    pub(super) fn finish(&mut self, remark: impl Fn(Stream, u64) -> String) -> bool {
        let none = OutputLimits {
            first_bytes: 0,
            last_bytes: 0,
        };
        self.has_ended = true;
        let mut left_out = false;
        for (stream, capture) in &mut self.streams {
            let (omitted, last) = std::mem::replace(capture, Capture::new(none)).finish();
            if omitted > 0 {
                left_out = true;
                gather(
                    &mut self.gathered,
                    *stream,
                    remark(*stream, omitted).as_bytes(),
                );
            }
            gather(&mut self.gathered, *stream, &last);
        }
        left_out
    }
}

/// Adds output to the last chunk if that has room and is of the same stream, or to the character that it goes on with.
fn gather(gathered: &mut Vec<(Stream, Vec<u8>)>, stream: Stream, mut bytes: &[u8]) {
    let begun = gathered
        .iter_mut()
        .rfind(|(of, chunk)| *of == stream && whole(chunk) < chunk.len());
    if let Some((_, chunk)) = begun {
        let rest = bytes.iter().take_while(|byte| is_continued(**byte));
        let (rest, next) = bytes.split_at(rest.count().min(CHARACTER_BYTES - 1));
        chunk.extend(rest);
        bytes = next;
    }
    while !bytes.is_empty() {
        let (piece, next) = match bytes.split_at_checked(CHUNK_BYTES) {
            Some((most, _)) => bytes.split_at(whole(most)),
            None => (bytes, &[][..]),
        };
        bytes = next;
        match gathered.last_mut() {
            Some((of, chunk)) if *of == stream && chunk.len() + piece.len() <= CHUNK_BYTES => {
                chunk.extend(piece);
            }
            _ => gathered.push((stream, piece.to_vec())),
        }
    }
}

/// The longest character in UTF-8.
const CHARACTER_BYTES: usize = 4;

const fn is_continued(byte: u8) -> bool {
    byte & 0b1100_0000 == 0b1000_0000
}

/// How many of the bytes are before a character that is begun and not ended.
fn whole(bytes: &[u8]) -> usize {
    let last = bytes.iter().rev().take(CHARACTER_BYTES);
    let since = last.take_while(|byte| is_continued(**byte)).count();
    let Some(begin) = bytes.len().checked_sub(since + 1) else {
        return bytes.len();
    };
    let length = match bytes[begin] {
        0b1100_0000..=0b1101_1111 => 2,
        0b1110_0000..=0b1110_1111 => 3,
        0b1111_0000..=0b1111_0111 => 4,
        _ => 1,
    };
    match since + 1 < length {
        true => begin,
        false => bytes.len(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes so many bytes to both streams; returns what reached the store in all, and whether some was left out.
    fn written(bytes: usize) -> (usize, bool) {
        let mut log = Log::new();
        let piece = [b'x'; 1_000];
        for _ in 0..bytes / piece.len() {
            log.push(Stream::Stdout, &piece);
            log.push(Stream::Stderr, &piece);
        }
        let left_out = log.finish(|_, omitted| format!("[{omitted}]"));
        let chunks = log.take();
        assert!(chunks.iter().all(|(_, chunk)| chunk.len() <= CHUNK_BYTES));
        (chunks.iter().map(|(_, chunk)| chunk.len()).sum(), left_out)
    }

    #[test]
    fn the_store_gets_no_more_than_it_keeps() {
        assert_eq!(written(0), (0, false));
        assert_eq!(written(400_000), (800_000, false));
        let (bytes, left_out) = written(5_000_000);
        let most = usize::try_from(LOG_BYTES_MAX).unwrap();
        assert!(
            left_out && bytes <= most && bytes > most * 9 / 10,
            "{bytes}"
        );
    }

    /// What readers see of a text that comes in pieces of so many bytes, each of which is written at once.
    fn seen(text: &str, bytes: usize) -> String {
        let mut log = Log::new();
        let mut seen = String::new();
        let mut see = |chunks: Vec<(Stream, Vec<u8>)>| {
            for (stream, chunk) in chunks {
                if stream == Stream::Stdout {
                    seen += &String::from_utf8_lossy(&chunk);
                }
            }
        };
        for piece in text.as_bytes().chunks(bytes) {
            log.push(Stream::Stdout, piece);
            log.push(Stream::Stderr, "ü".as_bytes().split_at(1).0);
            see(log.take());
        }
        assert!(!log.finish(|_, _| String::new()));
        see(log.take());
        seen
    }

    #[test]
    fn characters_are_not_torn() {
        let text = "✔ größer als 4 €: 𝄞\n".repeat(3);
        for bytes in 1..9 {
            assert_eq!(seen(&text, bytes), text, "{bytes}");
        }
        let long = "€".repeat(CHUNK_BYTES);
        assert_eq!(seen(&long, long.len()), long);
        // What is no UTF-8 is not held back for ever.
        assert_eq!(whole(b"\xff\x80\x80\x80\x80"), 5);
        assert_eq!(whole("€".as_bytes()), 3);
        assert_eq!(whole(b"a\xe2\x82"), 1);
    }
}
