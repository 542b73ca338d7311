//! A disk: its own layer on top of a chain, and the writes that are volatile still.
//!
//! No sockets and no clock are here; `served` is what a client talks to.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::chain::{self, Chain};
use crate::ext4::ends_within_atomic_block;
use crate::layer::{Layer, LayerError};
use crate::power::Choice;
use crate::presence::GRAIN_BYTES;
use crate::volatile::{Volatile, WriteKind, WriteSummary};

/// A disk without a client. [`Server::add`](crate::Server::add) gives it one.
#[derive(Debug)]
pub struct Disk {
    pub(crate) chain: Chain,
    top: Layer,
    folder: PathBuf,
    volatile: Volatile,
}

impl Disk {
    /// Makes a disk whose content is that of `chain`. What changes goes to files in `folder`.
    ///
    /// # Errors
    ///
    /// If the size is that of no disk, or `folder` takes no file.
    pub fn new(chain: Chain, folder: &Path) -> Result<Disk, LayerError> {
        Ok(Disk {
            top: Layer::create(folder, chain.size_bytes())?,
            chain,
            folder: folder.to_owned(),
            volatile: Volatile::default(),
        })
    }

    /// The size, in whole sectors of 512 bytes.
    pub fn size_bytes(&self) -> u64 {
        self.chain.size_bytes()
    }

    /// Where the disk's files are.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Reads what was written last, volatile or not.
    ///
    /// # Errors
    ///
    /// If the range is not within the disk, or the host cannot read a file.
    pub fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let range = self.check(offset, buffer.len() as u64)?;
        let layers =
            |from: u64, part: &mut [u8]| chain::read(&self.top, self.chain.layers(), from, part);
        let mut next = offset;
        for (part, write) in self.volatile.visible(range) {
            let (start, end) = ((part.start - offset) as usize, (part.end - offset) as usize);
            layers(next, &mut buffer[(next - offset) as usize..start])?;
            next = part.end;
            match write.data(part) {
                Some(data) => buffer[start..end].copy_from_slice(data),
                None => buffer[start..end].fill(0),
            }
        }
        layers(next, &mut buffer[(next - offset) as usize..])
    }

    /// The file that holds a whole range of the disk, at the same offset; `None` if the range is not all in one place.
    pub(crate) fn file(&self, range: Range<u64>) -> Option<Arc<File>> {
        if self.volatile.visible(range.clone()).next().is_some() {
            return None;
        }
        chain::file(&self.top, self.chain.layers(), range)
    }

    /// Writes data, which is volatile until a flush.
    ///
    /// # Errors
    ///
    /// If the range is not within the disk, or older writes had to make room and the host could not store them.
    pub fn write(&mut self, offset: u64, data: Vec<u8>) -> io::Result<()> {
        self.push(offset, data.len() as u64, WriteKind::Data, data)
    }

    /// Makes a range zero, which is volatile until a flush.
    ///
    /// # Errors
    ///
    /// As [`Disk::write`].
    pub fn zero(&mut self, offset: u64, length: u64) -> io::Result<()> {
        self.push(offset, length, WriteKind::Zeroes, Vec::new())
    }

    /// Gives up a range. It reads as zeroes, which is volatile until a flush.
    ///
    /// # Errors
    ///
    /// As [`Disk::write`].
    pub fn trim(&mut self, offset: u64, length: u64) -> io::Result<()> {
        self.push(offset, length, WriteKind::Trim, Vec::new())
    }

    /// Puts all volatile writes into the disk's layer: no power loss takes them any more.
    ///
    /// # Errors
    ///
    /// If the host cannot store them. They stay volatile then.
    pub fn flush(&mut self) -> io::Result<()> {
        for (range, write) in self.volatile.visible(0..self.chain.size_bytes()) {
            put(&mut self.top, &self.chain, range.clone(), write.data(range))?;
        }
        self.volatile.clear();
        Ok(())
    }

    /// Flushes and freezes the content. The disk goes on with a new layer; a disk made from the chain is a fork.
    ///
    /// # Errors
    ///
    /// If the host cannot store the writes or takes no new file.
    pub fn seal(&mut self) -> Result<Chain, LayerError> {
        self.flush().map_err(self.failed())?;
        self.freeze()?;
        Ok(self.chain.clone())
    }

    /// The volatile writes, for [`choose`](crate::choose).
    pub fn writes(&self) -> Vec<WriteSummary> {
        self.volatile.summaries()
    }

    /// Makes the disk that a power loss would leave if these writes survived. This disk keeps its volatile writes.
    ///
    /// # Errors
    ///
    /// If the choice is not one of this disk's present writes, or the host cannot store the new disk.
    pub fn fork_with(&mut self, choice: &Choice) -> Result<Disk, LayerError> {
        self.check_choice(choice)?;
        let choice = &self.sparing_ext4(choice);
        self.freeze()?;
        let mut fork = Disk::new(self.chain.clone(), &self.folder)?;
        apply(&mut fork.top, &self.chain, &self.volatile, choice).map_err(self.failed())?;
        Ok(fork)
    }

    /// Loses power: of the volatile writes, only the chosen ones are left.
    ///
    /// # Errors
    ///
    /// If the choice is not one of this disk's present writes, or the host cannot store them.
    pub fn lose_power(&mut self, choice: &Choice) -> Result<(), LayerError> {
        self.check_choice(choice)?;
        let choice = &self.sparing_ext4(choice);
        apply(&mut self.top, &self.chain, &self.volatile, choice).map_err(self.failed())?;
        self.volatile.clear();
        Ok(())
    }

    /// How much data is volatile.
    pub fn volatile_bytes(&self) -> u64 {
        self.volatile.bytes()
    }

    /// Returns a valid `choice` with those writes made whole whose tear ext4 would not survive.
    pub(crate) fn sparing_ext4(&self, choice: &Choice) -> Choice {
        let mut choice = choice.clone();
        for kept in &mut choice.survivors {
            let Some(write) = self.volatile.find(kept.id) else {
                continue;
            };
            let WriteSummary { offset, length, .. } = write.summary;
            let is_fatal = |border| {
                let head = write.data(offset..border);
                border < offset + length && head.is_some_and(ends_within_atomic_block)
            };
            if is_fatal(kept.offset) || is_fatal(kept.offset + kept.length) {
                (kept.offset, kept.length) = (offset, length);
            }
        }
        choice
    }

    /// An empty buffer for the data of a write, with room for exactly that many bytes.
    pub(crate) fn buffer(&mut self, bytes: usize) -> Vec<u8> {
        self.volatile.buffer(bytes)
    }

    fn push(&mut self, offset: u64, length: u64, kind: WriteKind, data: Vec<u8>) -> io::Result<()> {
        if self.check(offset, length)?.is_empty() {
            return Ok(());
        }
        if kind == WriteKind::Data {
            // What was answered must not fail at the flush, after which guests give a file system up.
            self.top.reserve(offset, length)?;
        }
        while !self.volatile.has_room(data.len() as u64) {
            let Some(oldest) = self.volatile.oldest() else {
                break;
            };
            let range = oldest.summary.offset..oldest.summary.offset + oldest.summary.length;
            put(
                &mut self.top,
                &self.chain,
                range.clone(),
                oldest.data(range),
            )?;
            self.volatile.pop_oldest();
        }
        self.volatile.push(offset, length, kind, data);
        Ok(())
    }

    fn check(&self, offset: u64, length: u64) -> io::Result<Range<u64>> {
        match offset.checked_add(length) {
            Some(end) if end <= self.size_bytes() => Ok(offset..end),
            _ => Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "the range is not within the disk",
            )),
        }
    }

    fn check_choice(&self, choice: &Choice) -> Result<(), LayerError> {
        for kept in &choice.survivors {
            let write = self.volatile.find(kept.id).map(|write| write.summary);
            let end = kept.offset.checked_add(kept.length);
            let within = write.is_some_and(|write| {
                kept.offset >= write.offset
                    && end.is_some_and(|end| end <= write.offset + write.length)
            });
            if !within {
                return Err(LayerError::Choice { id: kept.id });
            }
        }
        Ok(())
    }

    /// Begins a new layer, unless the present one is empty.
    fn freeze(&mut self) -> Result<(), LayerError> {
        if self
            .top
            .presence()
            .is_some_and(|presence| !presence.is_empty())
        {
            let next = Layer::create(&self.folder, self.size_bytes())?;
            self.chain.push(std::mem::replace(&mut self.top, next));
        }
        Ok(())
    }

    fn failed(&self) -> impl FnOnce(io::Error) -> LayerError + use<> {
        let path = self.top.path().to_owned();
        move |source| LayerError::File {
            action: "write to the layer",
            path,
            source,
        }
    }
}

fn apply(top: &mut Layer, chain: &Chain, volatile: &Volatile, choice: &Choice) -> io::Result<()> {
    for kept in &choice.survivors {
        if let Some(write) = volatile.find(kept.id) {
            let range = kept.offset..kept.offset + kept.length;
            put(top, chain, range.clone(), write.data(range))?;
        }
    }
    Ok(())
}

/// Puts data, or zeroes, into the top layer.
fn put(top: &mut Layer, chain: &Chain, range: Range<u64>, data: Option<&[u8]>) -> io::Result<()> {
    if range.is_empty() {
        return Ok(());
    }
    let size = chain.size_bytes();
    let ends_whole = range.end.is_multiple_of(GRAIN_BYTES) || range.end == size;
    if !range.start.is_multiple_of(GRAIN_BYTES) {
        copy_up(top, chain, range.start)?;
    }
    if !ends_whole {
        copy_up(top, chain, range.end)?;
    }
    if let Some(data) = data {
        return top.write(range.start, data);
    }
    let whole_end = if ends_whole {
        range.end
    } else {
        range.end / GRAIN_BYTES * GRAIN_BYTES
    };
    let whole_start = range.start.next_multiple_of(GRAIN_BYTES).min(range.end);
    let zeroes = [0; GRAIN_BYTES as usize];
    top.write(range.start, &zeroes[..(whole_start - range.start) as usize])?;
    if whole_start < whole_end {
        top.punch(whole_start, whole_end - whole_start)?;
    }
    let rest = whole_end.max(whole_start);
    top.write(rest, &zeroes[..(range.end - rest) as usize])
}

/// Copies a grain that is about to be written in part from the layers below, unless the top has it.
fn copy_up(top: &mut Layer, chain: &Chain, offset: u64) -> io::Result<()> {
    let start = offset / GRAIN_BYTES * GRAIN_BYTES;
    let end = (start + GRAIN_BYTES).min(chain.size_bytes());
    if top.run(start, end).0 {
        return Ok(());
    }
    let mut grain = [0; GRAIN_BYTES as usize];
    let grain = &mut grain[..(end - start) as usize];
    chain::read(top, chain.layers(), start, grain)?;
    top.write(start, grain)
}
