//! The lab's part in Unix sockets and named pipes. Only the agents know the connections.

use mvm_agent::container::{BootId, SOCKET_ALIAS, SocketEvent, SocketMessage};
use rustix::{fs::FileType, io::Errno};

use super::{Call, MachineId, Observation, VolumeServer};
use crate::{
    fuse::{self, FuseReply},
    nodes::ROOT,
};

impl VolumeServer {
    /// Passes a message of a machine's agent on to its peer.
    pub(in crate::volumes) fn route(
        &mut self,
        machine: MachineId,
        mut message: SocketMessage,
        content: &[u8],
    ) {
        let SocketMessage {
            peer, node, event, ..
        } = message;
        if event == SocketEvent::Unsupported {
            let call = Call {
                machine,
                node,
                ..Call::default()
            };
            self.observe(call, Observation::Unrelayed);
        } else if !self.is_running(peer) {
            self.tell_gone(machine, peer);
        } else if self.guests[peer.0].link.backlog_bytes() <= crate::volumes::BACKLOG_BYTES_MAX {
            message.peer = self.boot_id(machine);
            self.guests[machine].peers.insert(peer);
            self.guests[peer.0].peers.insert(message.peer);
            self.guests[peer.0]
                .link
                .push(message.encode(event, content));
        } else {
            message.event = SocketEvent::Unsupported;
            self.route(machine, message, &[]);
        }
    }

    /// Ends the connections of a machine that stops.
    pub(super) fn leave_peers(&mut self, machine: MachineId) {
        for peer in std::mem::take(&mut self.guests[machine].peers) {
            if self.is_running(peer) {
                self.tell_gone(peer.0, self.boot_id(machine));
            }
        }
    }

    /// For a socket or a pipe of another machine, the reply goes through the agent's relay.
    pub(super) fn look_up(&mut self, call: Call, name: &[u8]) -> Result<Option<FuseReply>, Errno> {
        let (own, alias) = (self.boot_id(call.machine), aliased_node(call, name));
        let node = alias.map_or_else(|| self.tree.find((call.node, name)), Ok)?;
        let (reply, inode) = (self.entry(call, node)?, self.tree.get(node)?);
        let (peer, event) = match (inode.file_type(), inode.holder, alias) {
            (FileType::Socket, Some((peer, _)), Some(_)) if peer != own => {
                return Err(Errno::NOENT);
            }
            (FileType::Socket, Some((peer, user)), None) if peer != own => {
                (peer, SocketEvent::Lookup(user))
            }
            // Only the guest sees whether it is opened. With `own`, the watch outlasts the peer.
            (FileType::Fifo, Some((peer, _)), None) if peer.0 != own.0 => (own, SocketEvent::Pipe),
            _ => return Ok(Some(reply)),
        };
        let reply = fuse::message(call.unique, Ok(reply));
        let message = SocketMessage::of_lab(peer, node, event, &reply);
        self.guests[call.machine].link.push(message);
        Ok(None)
    }

    /// Creates a file. For an alias it returns the existing socket, which the kernel then binds.
    pub(super) fn make_node(&mut self, call: Call, name: &[u8], mode: u32) -> Result<u64, Errno> {
        match FileType::from_raw_mode(mode) {
            kind @ (FileType::RegularFile | FileType::Socket | FileType::Fifo) => {
                aliased_node(call, name).map_or_else(|| self.make(call, name, kind, mode), Ok)
            }
            _ => Err(Errno::PERM),
        }
    }

    pub(in crate::volumes) fn boot_id(&self, machine: MachineId) -> BootId {
        (machine, self.guests[machine].boot)
    }

    fn is_running(&self, (machine, boot): BootId) -> bool {
        self.guests.get(machine).is_some_and(|it| it.boot == boot)
    }

    fn tell_gone(&mut self, machine: MachineId, peer: BootId) {
        let message = SocketMessage::of_lab(peer, 0, SocketEvent::Gone, &[]);
        self.guests[machine].link.push(message);
    }
}

fn aliased_node(call: Call, name: &[u8]) -> Option<u64> {
    let name = str::from_utf8(name).ok().filter(|_| call.node == ROOT)?;
    name.strip_prefix(SOCKET_ALIAS)?.parse().ok()
}
