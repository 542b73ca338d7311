//! The format of a 64-bit core file: elf(5), and `struct elf_prstatus` of Linux.

use std::io::{self, Read, Write};

pub(super) const MAGIC: &[u8] = b"\x7fELF\x02\x01\x01";
const NT_PRSTATUS: u32 = 1;
const NT_AUXV: u32 = 6;
const NT_FILE: u32 = 0x4649_4c45;
const HEADER_BYTES: usize = 64;
const SEGMENT_BYTES: usize = 56;
/// Enough for the notes of some thousand threads.
const HEAD_BYTES_MAX: usize = 16 << 20;
const REGISTERS_OFFSET: usize = 112;
/// The machine's number, and the index of its stack pointer among the registers.
const ARCHITECTURE: (u16, usize) = if cfg!(target_arch = "aarch64") {
    (libc::EM_AARCH64, 31)
} else {
    (libc::EM_X86_64, 19)
};

#[derive(Default)]
pub(super) struct Core {
    notes: Vec<u8>,
    pub(super) stack_pointers: Vec<usize>,
    /// Addresses with their contents. They may overlap.
    pub(super) segments: Vec<(usize, Vec<u8>)>,
    /// The program and then its libraries: each path, with a checksum of the file's beginning.
    pub(super) files: Vec<(String, u32)>,
}

impl Core {
    /// Reads the kernel's core into `head` up to the end of its notes, and takes those.
    pub(super) fn of_kernel(mut input: impl Read, head: &mut Vec<u8>) -> Option<Core> {
        let first = HEADER_BYTES + SEGMENT_BYTES;
        input.by_ref().take(first as u64).read_to_end(head).ok()?;
        let start = number::<8>(head, HEADER_BYTES + 8).filter(|_| head.starts_with(MAGIC))?;
        let end = HEAD_BYTES_MAX.min(start + number::<8>(head, HEADER_BYTES + 32)?);
        input.take((end - first) as u64).read_to_end(head).ok()?;
        let (mut core, mut rest) = (Core::default(), head.get(start..)?);
        let length = |note, at| number::<4>(note, at).unwrap_or(0).next_multiple_of(4);
        while let Some(note) = rest.split_off(..12 + length(rest, 0) + length(rest, 4)) {
            core.add_note(note);
        }
        Some(core)
    }

    pub(super) fn add_thread(&mut self, id: i32, registers: &[u8]) {
        let mut status = [&[0; REGISTERS_OFFSET], registers, &[0; 8]].concat();
        status[32..36].copy_from_slice(&id.to_le_bytes());
        self.add_note(&note(NT_PRSTATUS, &status));
    }

    pub(super) fn add_auxiliary_vector(&mut self, vector: &[u8]) {
        self.add_note(&note(NT_AUXV, vector));
    }

    fn add_note(&mut self, note: &[u8]) {
        let pointer = number::<8>(note, 20 + REGISTERS_OFFSET + 8 * ARCHITECTURE.1);
        match number::<4>(note, 8).map(|kind| kind as u32) {
            // It would make gdb look for the guest's paths.
            Some(NT_FILE) => return,
            Some(NT_PRSTATUS) => self.stack_pointers.extend(pointer),
            _ => {}
        }
        self.notes.extend(note);
    }

    pub(super) fn write(&self, mut output: impl Write) -> io::Result<()> {
        let loads = self
            .segments
            .iter()
            .map(|(address, bytes)| (libc::PT_LOAD, *address, bytes));
        let all = Vec::from_iter([(libc::PT_NOTE, 0, &self.notes)].into_iter().chain(loads));
        let mut head = [MAGIC, &[0; 9]].concat();
        head.extend(
            [libc::ET_CORE, ARCHITECTURE.0, 1, 0]
                .map(u16::to_le_bytes)
                .concat(),
        );
        head.extend([0, HEADER_BYTES, 0].map(usize::to_le_bytes).concat());
        let sizes = [0, 0, HEADER_BYTES, SEGMENT_BYTES, all.len(), 0, 0, 0];
        head.extend(sizes.map(|it| (it as u16).to_le_bytes()).concat());
        let mut offset = HEADER_BYTES + SEGMENT_BYTES * all.len();
        for &(kind, address, bytes) in &all {
            head.extend(
                [kind, libc::PF_R | libc::PF_W]
                    .map(u32::to_le_bytes)
                    .concat(),
            );
            let fields = [offset, address, 0, bytes.len(), bytes.len(), 4];
            head.extend(fields.map(usize::to_le_bytes).concat());
            offset += bytes.len();
        }
        output.write_all(&head)?;
        all.iter().try_for_each(|it| output.write_all(it.2))?;
        output.flush()
    }
}

fn note(kind: u32, content: &[u8]) -> Vec<u8> {
    let header = [5, content.len() as u32, kind].map(u32::to_le_bytes);
    [header.as_flattened(), b"CORE\0\0\0\0", content].concat()
}

fn number<const BYTES: usize>(bytes: &[u8], at: usize) -> Option<usize> {
    let bytes = bytes.get(at..at + BYTES)?.iter();
    Some(bytes.rfold(0, |sum, byte| sum << 8 | usize::from(*byte)))
}
