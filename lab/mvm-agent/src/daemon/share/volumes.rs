//! The mount of the volumes that the lab serves to several machines.
//!
//! Unlike the shared directory, it uses the page cache, which `mmap` needs, and its requests wait
//! while there is no session. An invalidation of that cache blocks until the relay has delivered
//! other messages, so a second thread writes it.

use std::fs::File;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use super::{
    Desk, fuse, mount_anew, sockets::SocketRelay, spawn_with_our_priority, unseen::DescriptorTracer,
};
use crate::container::{SHARED_VOLUMES, SocketMessage, VolumeLink, invalidation};

pub(super) struct VolumeMount {
    pub(super) device: File,
    pub(super) link: VolumeLink,
    ordered: Sender<OrderedWrite>,
    /// The messages of other threads for the host.
    outbox: Receiver<Vec<u8>>,
    sockets: Sender<Vec<u8>>,
    socket_desk: Arc<Desk>,
    descriptors: DescriptorTracer,
}

struct OrderedWrite {
    message: Vec<u8>,
    /// A request that goes to the host afterwards.
    unlock: Option<Vec<u8>>,
}

/// The file system ends only when the thread for sockets has closed its device.
impl Drop for VolumeMount {
    fn drop(&mut self) {
        self.sockets = channel().0;
        self.socket_desk.wake();
    }
}

impl VolumeMount {
    pub(super) fn new(desk: Arc<Desk>) -> io::Result<Self> {
        let device = mount_anew(SHARED_VOLUMES, ",default_permissions", fuse::VOLUME_FLAGS)?;
        let (ordered, writes) = channel();
        let (to_host, outbox) = channel();
        let send = move |message| {
            let _ = to_host.send(message);
            desk.wake();
        };
        let ((sockets, inbox), socket_desk) = (channel(), Arc::new(Desk::new()?));
        let (kernel, own, relay) = (device.try_clone()?, Arc::clone(&socket_desk), send.clone());
        spawn_with_our_priority(move || SocketRelay::run(kernel, &own.news, &inbox, &relay))?;
        let descriptors = DescriptorTracer::new(send.clone());
        let mut kernel = device.try_clone()?;
        spawn_with_our_priority(move || {
            for OrderedWrite { message, unlock } in writes {
                // The kernel may have forgotten the file.
                let _ = kernel.write_all(&message);
                unlock.into_iter().for_each(&send);
            }
        })?;
        Ok(Self {
            device,
            link: VolumeLink::default(),
            ordered,
            outbox,
            sockets,
            socket_desk,
            descriptors,
        })
    }

    pub(super) fn take_request(&mut self, request: Vec<u8>) {
        if let Some(line) = self.descriptors.note_request(&request) {
            self.link.push(line);
        }
        if let Some(node) = fuse::unlocked_node(&request) {
            // The lock's next holder must see what was written through mappings.
            self.write_in_order(invalidation(node), Some(request));
        } else if fuse::question(&request).is_some() {
            self.link.push(request);
        }
    }

    pub(super) fn take_packet(&mut self, packet: &[u8]) {
        match self.link.accept(packet) {
            Some(message) if SocketMessage::decode(message).is_some() => {
                let _ = self.sockets.send(message.to_vec());
                self.socket_desk.wake();
            }
            Some([VolumeLink::ORDERED, message @ ..]) => {
                self.write_in_order(message.to_vec(), None)
            }
            Some([_, message @ ..]) => {
                if let Some(line) = self.descriptors.note_reply(message) {
                    self.link.push(line);
                }
                // The caller may have been killed.
                let _ = self.device.write_all(message);
            }
            Some([]) | None => {}
        }
    }

    pub(super) fn next_packet(&mut self) -> Option<Vec<u8>> {
        for request in self.outbox.try_iter() {
            self.link.push(request);
        }
        self.link.next_packet()
    }

    fn write_in_order(&self, message: Vec<u8>, unlock: Option<Vec<u8>>) {
        // The thread lives as long as the sender.
        let _ = self.ordered.send(OrderedWrite { message, unlock });
    }
}
