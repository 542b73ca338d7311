//! Tests the volumes with the FUSE messages of two kernels, without machines.

use mvm_agent::container::{SocketEvent, VolumeLink};
use rustix::fs::OFlags;
use tempfile::TempDir;

use super::*;
use crate::{
    fuse::LockKind,
    tests::{long, longs, message, number, text, words},
};

const LOOKUP: u32 = 1;
const MKNOD: u32 = 8;
const MKDIR: u32 = 9;
const UNLINK: u32 = 10;
const RENAME: u32 = 12;
const READ: u32 = 15;
const WRITE: u32 = 16;
const RELEASE: u32 = 18;
const FLUSH: u32 = 25;
const READDIR: u32 = 28;
const SETLK: u32 = 32;
const SETLKW: u32 = 33;
const CREATE: u32 = 35;
const INTERRUPT: u32 = 36;

type Reply = Option<Result<Vec<u8>, Errno>>;
const DONE: Reply = Some(Ok(Vec::new()));

/// A kernel that has the file `f` open.
struct Kernel {
    session: VolumeSession,
    link: VolumeLink,
    node: u64,
    handle: u64,
}

/// Returns volumes of four blocks.
fn two_kernels() -> (TempDir, Arc<SharedVolumes>, [Kernel; 2]) {
    let folder = tempfile::tempdir().unwrap();
    let volumes = Arc::new(SharedVolumes::create(folder.path(), 2, 4 * 4096).unwrap());
    let kernels = [0, 1].map(|id| {
        let session = volumes.connect(id, |_, _| {});
        let mut kernel = Kernel {
            session,
            link: VolumeLink::default(),
            node: 0,
            handle: 0,
        };
        volumes.mount(id, "".as_ref(), "/v".as_ref()).unwrap();
        kernel.open("f");
        kernel
    });
    (folder, volumes, kernels)
}

impl Kernel {
    fn send(&mut self, opcode: u32, node: u64, body: &[u8]) {
        self.link.push(message(opcode, node, body));
        while let Some(packet) = self.link.next_packet() {
            self.session.receive(&packet).unwrap();
        }
    }

    /// Returns the last reply that has arrived.
    fn reply(&mut self) -> Reply {
        let mut last = None;
        while let Some(packet) = self.session.next_packet() {
            if let Some([_, message @ ..]) = self.link.accept(&packet) {
                match number(message, 4).cast_signed() {
                    0 => last = Some(Ok(message[16..].to_vec())),
                    error @ ..0 => last = Some(Err(Errno::from_raw_os_error(-error))),
                    _invalidation => {}
                }
            }
        }
        last
    }

    fn socket_message(&mut self) -> SocketMessage {
        let packet = self.session.next_packet().unwrap();
        let message = self.link.accept(&packet).unwrap();
        SocketMessage::decode(message).unwrap().0
    }

    fn tell(&mut self, address: SocketMessage, event: SocketEvent) {
        self.link.push(address.encode(event, &[]));
        let packet = self.link.next_packet().unwrap();
        self.session.receive(&packet).unwrap();
    }

    fn ask(&mut self, opcode: u32, node: u64, body: &[Vec<u8>]) -> Reply {
        self.send(opcode, node, &body.concat());
        self.reply()
    }

    fn open(&mut self, name: &str) {
        let reply = self
            .ask(CREATE, ROOT, &[words(&[2, 0o600, 0, 0]), text(name)])
            .unwrap()
            .unwrap();
        (self.node, self.handle) = (long(&reply, 0), long(&reply, 128));
    }

    /// `flags` has those of the request and those of the open file.
    fn send_write(&mut self, offset: u64, flags: [u32; 2], data: &[u8]) {
        let fields = words(&[data.len() as u32, flags[0], 0, 0, flags[1], 0]);
        self.send(
            WRITE,
            self.node,
            &[longs(&[self.handle, offset]), fields, data.to_vec()].concat(),
        );
    }

    fn write(&mut self, offset: u64, data: &[u8]) -> Result<(), Errno> {
        self.send_write(offset, [0, 0], data);
        self.reply().unwrap().map(drop)
    }

    fn read(&mut self) -> Vec<u8> {
        self.ask(READ, self.node, &[longs(&[self.handle, 0, 1 << 16])])
            .unwrap()
            .unwrap()
    }

    fn lock(&mut self, opcode: u32, kind: LockKind, [first, last]: [u64; 2]) -> Reply {
        self.ask(
            opcode,
            self.node,
            &[
                longs(&[self.handle, 9, first, last]),
                words(&[kind as u32, 1, 0]),
            ],
        )
    }
}

#[test]
fn locks_cover_ranges_and_end_with_their_process_or_machine() {
    use LockKind::{Read, Unlock, Write};
    let (_folder, volumes, [mut a, mut b]) = two_kernels();
    assert_eq!(a.lock(SETLK, Write, [0, 29]), DONE);
    assert_eq!(a.lock(SETLK, Read, [10, 19]), DONE);
    for (kind, range) in [(Read, [9, 10]), (Read, [19, 20]), (Write, [15, 15])] {
        assert_eq!(b.lock(SETLK, kind, range), Some(Err(Errno::AGAIN)));
    }
    assert_eq!(b.lock(SETLK, Read, [10, 19]), DONE);
    assert_eq!(b.lock(SETLKW, Write, [0, 0]), None);
    assert_eq!(b.ask(INTERRUPT, 0, &[longs(&[77])]), Some(Err(Errno::INTR)));
    assert_eq!(b.lock(SETLKW, Write, [0, 1]), None);
    assert_eq!((a.lock(SETLK, Unlock, [0, 0]), b.reply()), (DONE, None));
    a.ask(FLUSH, a.node, &[longs(&[a.handle, 0, 9])]);
    assert_eq!(b.reply(), DONE);
    assert_eq!(a.lock(SETLKW, Write, [0, 99]), None);
    volumes.end_machine(1);
    assert_eq!(a.reply(), DONE);
}

#[test]
fn the_size_is_limited_and_a_removed_file_frees_its_blocks_when_it_is_closed() {
    let (folder, volumes, [mut a, mut b]) = two_kernels();
    a.write(0, &[7; 4 * 4096]).unwrap();
    a.ask(UNLINK, ROOT, &[text("f")]);
    a.ask(RELEASE, a.node, &[longs(&[a.handle])]);
    a.open("g");
    assert_eq!(a.write(1 << 40, b"x"), Err(Errno::NOSPC));
    assert_eq!(
        volumes.observations(0),
        [(Observation::Full, "/v/g".to_owned())]
    );
    assert_eq!(b.read(), [7; 4 * 4096]);
    volumes.end_machine(1);
    a.write(4095, b"xy").unwrap();
    assert_eq!(a.read(), [&[0; 4095][..], b"xy"].concat());
    assert_eq!(
        folder.path().join(BLOCKS_FILE).metadata().unwrap().len(),
        4 * 4096
    );
}

#[test]
fn files_get_the_time_of_the_machines() {
    let (_folder, volumes, [mut a, _]) = two_kernels();
    let expected = mvm_clock::unix_time() + Duration::from_secs(1000);
    volumes.set_clock_ahead(1_000_000_000);
    a.write(0, b"x").unwrap();
    let tree = &volumes.state.lock().server.tree;
    assert!(
        tree.get(a.node)
            .unwrap()
            .modified
            .abs_diff(expected)
            .as_secs()
            < 100
    );
}

#[test]
fn a_request_that_a_checkpoint_interrupts_is_executed_once() {
    let (_folder, volumes, [mut a, mut b]) = two_kernels();
    let (checkpoint, append) = (tempfile::tempdir().unwrap(), [0, OFlags::APPEND.bits()]);
    a.send_write(0, append, b"1");
    let _lost = a.session.next_packet().unwrap();
    volumes.save(checkpoint.path()).unwrap();
    b.write(0, b"later").unwrap();
    volumes.restore(checkpoint.path()).unwrap();
    a.session = volumes.connect(0, |_, _| {});
    a.link.rewind();
    a.session.receive(&a.link.next_packet().unwrap()).unwrap();
    assert_eq!(a.reply(), Some(Ok(words(&[1, 0]))));
    a.send_write(0, append, b"2");
    assert_eq!(a.read(), b"12");
}

#[test]
fn uses_that_need_one_kernel_are_noticed() {
    let (_folder, volumes, [mut a, mut b]) = two_kernels();
    a.ask(MKNOD, ROOT, &[words(&[0o010_777, 0, 0, 0]), text("pipe")]);
    let entry = a.ask(LOOKUP, ROOT, &[text("pipe")]);
    b.send(LOOKUP, ROOT, &text("pipe"));
    let address = b.socket_message();
    let alias = text(&format!("socket:{}", address.node));
    assert_eq!(b.ask(LOOKUP, ROOT, &[alias]), entry);
    assert_eq!(volumes.observations(1), []);
    b.tell(address, SocketEvent::Unsupported);
    assert_eq!(a.read(), b.read());
    for kernel in [&mut a, &mut b] {
        kernel.send_write(0, [1, 0], b"a mapped page");
    }
    assert_eq!(volumes.observations(0), []);
    let expected = [
        (Observation::Unrelayed, "/v/pipe".to_owned()),
        (Observation::MappingConflict, "/v/f".to_owned()),
    ];
    assert_eq!(volumes.observations(1), expected);
}

#[test]
fn a_socket_leads_to_its_machine_until_that_stops() {
    let (_folder, volumes, [mut a, mut b]) = two_kernels();
    let mode = || words(&[0o140_777, 0, 0, 0]);
    let entry = a.ask(MKNOD, ROOT, &[mode(), text("socket")]);
    b.send(LOOKUP, ROOT, &text("socket"));
    let address = b.socket_message();
    let alias = || text(&format!("socket:{}", address.node));
    assert_eq!(a.ask(LOOKUP, ROOT, &[alias()]), entry);
    assert_eq!(b.ask(LOOKUP, ROOT, &[alias()]), Some(Err(Errno::NOENT)));
    assert_eq!(b.ask(MKNOD, ROOT, &[mode(), alias()]), entry);
    assert_eq!(volumes.sockets_of(0), ["socket"]);
    assert!(volumes.sockets_of(1).is_empty());
    b.tell(address, SocketEvent::Probe);
    assert_eq!(a.socket_message().peer, (1, 0));
    volumes.end_machine(0);
    assert_eq!(b.socket_message().event, SocketEvent::Gone);
    b.tell(address, SocketEvent::Probe);
    assert_eq!(b.socket_message().event, SocketEvent::Gone);
    assert_eq!(volumes.observations(1), []);
}

#[test]
fn shared_memory_is_noticed_only_if_two_machines_have_it_open() {
    let (_folder, volumes, [mut a, mut b]) = two_kernels();
    a.open("db-shm");
    a.ask(RELEASE, a.node, &[longs(&[a.handle])]);
    b.open("db-shm");
    b.open("db-shm");
    assert_eq!(volumes.observations(1), []);
    a.open("db-shm");
    assert_eq!(
        volumes.observations(0),
        [(Observation::SharedMemory, "/v/db-shm".to_owned())]
    );
}

#[test]
fn a_listing_has_each_name_once_while_names_are_replaced_and_added() {
    let (_folder, _, [mut a, mut b]) = two_kernels();
    b.open("g");
    let (mut offset, mut initials) = (0, Vec::new());
    for round in 0..9 {
        let entry = a
            .ask(READDIR, ROOT, &[longs(&[0, offset, 32])])
            .unwrap()
            .unwrap();
        let Some(&initial) = entry.get(24) else { break };
        offset = long(&entry, 8);
        initials.push(initial);
        if initial != b'.' {
            b.open(&round.to_string());
            b.open("new");
            b.ask(RENAME, ROOT, &[longs(&[ROOT]), text("new"), text("f")]);
        }
    }
    assert_eq!(initials, b"..gf");
}

#[test]
fn a_log_is_data_if_it_is_written_synchronously_or_read_after_a_restart() {
    let (_folder, volumes, [mut a, mut b]) = two_kernels();
    let data = |path: &str| [(Observation::Data, path.to_owned())];
    volumes.join(0, (0, 0));
    a.open("a.log");
    a.send_write(0, [0, OFlags::DSYNC.bits()], b"x");
    assert_eq!(volumes.observations(0), data("/v/a.log"));

    volumes.join(1, (0, 0));
    volumes.mount(1, "".as_ref(), "/log".as_ref()).unwrap();
    b.open("b.log");
    b.write(0, b"x").unwrap();
    b.read();
    assert_eq!(volumes.observations(1), []);
    volumes.end_machine(1);
    (b.session, b.link) = (volumes.connect(1, |_, _| {}), VolumeLink::default());
    b.open("b.log");
    b.read();
    assert_eq!(volumes.observations(1), data("/log/b.log"));
}

#[test]
fn two_machines_cannot_move_folders_into_each_other() {
    let (_folder, _, [mut a, mut b]) = two_kernels();
    let [x, y] = ["x", "y"].map(|name| {
        long(
            &a.ask(MKDIR, ROOT, &[words(&[0o755, 0]), text(name)])
                .unwrap()
                .unwrap(),
            0,
        )
    });
    assert_eq!(
        a.ask(RENAME, ROOT, &[longs(&[y]), text("x"), text("x")]),
        DONE
    );
    assert_eq!(
        b.ask(RENAME, ROOT, &[longs(&[x]), text("y"), text("y")]),
        Some(Err(Errno::INVAL))
    );
}

#[test]
fn malformed_requests_cause_no_panic() {
    let (_folder, _, [mut a, _]) = two_kernels();
    for (opcode, byte) in (0..50).flat_map(|opcode| [0, 1, 0x7f, 0xff].map(|byte| (opcode, byte))) {
        for bytes in (0..100).step_by(3) {
            for node in [0, ROOT, a.node] {
                a.ask(opcode, node, &[vec![byte; bytes], vec![0]]);
            }
        }
    }
}

#[test]
fn watches_and_copies_miss_only_later_changes_of_others() {
    let (_folder, volumes, [mut a, mut b]) = two_kernels();
    let watch = [(0, format!("inotify wd:1 ino:{:x} sdev:1f mask:2", a.node))];
    let count = |has_failed| {
        volumes.check_descriptors(&watch, has_failed);
        volumes.observations(0).len()
    };
    b.write(0, b"early").unwrap();
    a.write(0, b"own").unwrap();
    assert_eq!(count(true), 0);
    b.write(0, b"polled").unwrap();
    a.open("f");
    a.read();
    volumes.check_copy(0, "/v".as_ref());
    assert_eq!([count(false), count(true)], [0, 1]);
    a.write(0, b"missed").unwrap();
    volumes.check_descriptors(&[(1, watch[0].1.clone())], false);
    volumes.check_copy(1, "/v".as_ref());
    let found = Vec::from_iter(volumes.observations(1).into_iter().map(|it| it.0));
    assert_eq!(found, [Observation::MissedEvent, Observation::StaleCopy]);
}

#[test]
fn an_ended_watch_counts_in_a_failure_unless_it_was_retracted() {
    for (signs, expected) in [(&["", "-"][..], 0), (&["", "", "-"], 1)] {
        let (_folder, volumes, [mut a, mut b]) = two_kernels();
        for sign in signs {
            let line = format!("{sign}inotify wd:0 ino:{:x} sdev:0 mask:2", a.node);
            a.link
                .push([VolumeLink::DESCRIPTOR, line.as_bytes()].concat());
        }
        a.write(0, b"own").unwrap();
        b.write(0, b"missed").unwrap();
        let counts = [false, true].map(|has_failed| {
            volumes.check_descriptors(&[], has_failed);
            volumes.observations(0).len()
        });
        assert_eq!(counts, [0, expected]);
    }
}

#[test]
fn a_watch_misses_only_a_removal_by_another_machine() {
    for remover in [0, 1] {
        let (_folder, volumes, mut kernels) = two_kernels();
        let line = format!("inotify wd:0 ino:{:x} sdev:0 mask:400", kernels[0].node);
        let line = [VolumeLink::DESCRIPTOR, line.as_bytes()].concat();
        kernels[0].link.push(line);
        for kernel in &mut kernels {
            kernel.ask(RELEASE, kernel.node, &[longs(&[kernel.handle, 0, 0])]);
        }
        assert_eq!(kernels[remover].ask(UNLINK, ROOT, &[text("f")]), DONE);
        volumes.check_descriptors(&[], true);
        assert_eq!(volumes.observations(0).len(), remover);
    }
}

#[test]
fn locks_of_a_directory_conflict_between_machines() {
    for (kind, other, expected) in [("READ", 1, 0), ("WRITE", 0, 0), ("WRITE", 1, 1)] {
        let (_folder, volumes, _) = two_kernels();
        let line = format!("lock:\t1: FLOCK  ADVISORY  {kind} 1 00:1f:1 0 EOF");
        volumes.check_descriptors(&[(0, line.clone()), (other, line)], false);
        assert_eq!(volumes.observations(0).len(), expected);
    }
}
