//! A machine with its number, network interfaces and image.

use mvm_machine::{cache::ContentKey, machine::Mtu};

use crate::{
    card::{Card, card_name},
    image::ImageContents,
    machine::MachineConfig,
};

/// Sparse, so a disk costs what the guest writes.
const DATA_DISK_MIB: u32 = 1024;

const ROOT_DISK_MIB: u32 = 4096;

/// A machine with its place in the network.
#[derive(Clone, Debug)]
pub struct Member {
    /// What was asked for, and its routes through NAT routers.
    pub config: MachineConfig,
    /// Its number, from 1, by sorted name; NAT routers come last.
    pub number: u8,
    /// Its cards, `eth1` first.
    pub cards: Vec<Card>,
    /// What it boots.
    pub image: ImageContents,
}

impl Member {
    pub(crate) fn new(
        config: &MachineConfig,
        number: u8,
        mtu: impl Fn(u8) -> Mtu,
        image: &ImageContents,
    ) -> Member {
        let segments = config.segments.iter().copied().zip(1..);
        let told = |place| {
            config
                .addresses
                .get(&card_name(place))
                .map_or(&[][..], Vec::as_slice)
        };
        Member {
            config: config.clone(),
            number,
            cards: segments
                .map(|(segment, place)| {
                    Card::new(segment, mtu(segment), number, place, told(place))
                })
                .collect(),
            image: match &config.container {
                Some(container) => image.of_container(container),
                None => image.of_machine(config.image, &config.packages),
            },
        }
    }

    /// Returns its card on a segment.
    pub fn card_on(&self, segment: u8) -> Option<&Card> {
        self.cards.iter().find(|card| card.segment == segment)
    }

    /// Returns the card by which another machine knows it: on the first of the other's segments that it is on too,
    /// else its first one, to which there may be a route.
    pub fn card_for(&self, other: &Member) -> Option<&Card> {
        let shared = other
            .cards
            .iter()
            .find_map(|card| self.card_on(card.segment));
        shared.or_else(|| self.cards.first())
    }

    /// Returns its machine id (machine-id(5)): the same in every run, and no other machine's of the lab.
    pub fn machine_id(&self) -> String {
        let key = ContentKey::of("machine id")
            .text(&self.config.name)
            .number(self.number.into());
        key.finish().as_str()[..32].to_owned()
    }

    /// Returns the size of its private disk, if it has one.
    pub fn data_disk_bytes(&self) -> Option<u64> {
        let usual = match self.image.has_root_disk() {
            true => Some(ROOT_DISK_MIB),
            false => self.config.data_disk.then_some(DATA_DISK_MIB),
        };
        Some(u64::from(self.config.data_disk_mib.or(usual)?) << 20)
    }
}
