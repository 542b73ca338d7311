//! Network interfaces and their addresses. The defaults derive from the segment number, the machine
//! number and the position of the interface.
//!
//! As in the NixOS test driver, machine N has `192.168.V.N` and `2001:db8:V::N` on segment V.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    str::FromStr,
};

use mvm_machine_core::machine::{MacAddress, Mtu};
use mvm_text::quoted;

use crate::text_form::serde_as_text;

/// A network interface of a machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Card {
    /// The segment number.
    pub segment: u8,
    /// The interface name in the guest, such as `eth1`.
    pub name: String,
    /// The maximum packet size.
    pub mtu: Mtu,
    /// The MAC address.
    pub mac: MacAddress,
    /// All addresses, including at least one of each family.
    pub addresses: Vec<CardAddress>,
    /// The first IPv4 address. The machine's name resolves to it.
    pub ipv4: Ipv4Addr,
    /// The first IPv6 address. The machine's name resolves to it.
    pub ipv6: Ipv6Addr,
}

impl Card {
    /// Creates interface number `place` (from 1) of a machine. An address family that is absent
    /// from `configured` gets its default address.
    pub(crate) fn new(
        segment: u8,
        mtu: Mtu,
        machine: u8,
        place: u8,
        configured: &[CardAddress],
    ) -> Card {
        let configured_ipv4 = configured.iter().find_map(|entry| match entry.address {
            IpAddr::V4(address) => Some(address),
            IpAddr::V6(_) => None,
        });
        let configured_ipv6 = configured.iter().find_map(|entry| match entry.address {
            IpAddr::V4(_) => None,
            IpAddr::V6(address) => Some(address),
        });
        let ipv4 = configured_ipv4.unwrap_or(Ipv4Addr::new(192, 168, segment, machine));
        let ipv6 = configured_ipv6.unwrap_or_else(|| default_ipv6(segment, machine));
        let defaults = [
            (configured_ipv4.is_none(), ipv4.into(), 24),
            (configured_ipv6.is_none(), ipv6.into(), 64),
        ];
        let defaults = defaults.into_iter().filter(|(is_default, ..)| *is_default);
        let defaults = defaults.map(|(_, address, prefix)| CardAddress { address, prefix });
        Card {
            segment,
            mtu,
            name: card_name(place),
            mac: MacAddress([0x52, 0x54, 0x00, 0x12, segment, machine]),
            addresses: defaults.chain(configured.iter().copied()).collect(),
            ipv4,
            ipv6,
        }
    }
}

/// Returns the guest's name for interface number `place` (from 1).
pub(crate) fn card_name(place: u8) -> String {
    format!("eth{place}")
}

/// Returns the default IPv6 address. As in NixOS, decimal digits are read as hexadecimal.
fn default_ipv6(segment: u8, machine: u8) -> Ipv6Addr {
    let [segment, machine] = [segment, machine].map(decimal_digits_as_hex);
    Ipv6Addr::new(0x2001, 0xdb8, segment, 0, 0, 0, 0, machine)
}

/// A host address with a prefix length, such as `192.168.1.1/24`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CardAddress {
    address: IpAddr,
    prefix: u8,
}

/// An error from parsing a [`CardAddress`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CardAddressError {
    /// The input does not have the form `ADDRESS/PREFIX`.
    #[error(
        "{} is not an address with a prefix length, such as \"192.168.1.1/24\" or \"fd00::1/64\"",
        quoted(.text)
    )]
    Form {
        /// The input.
        text: String,
    },
    /// The address cannot be assigned to a host.
    #[error("no machine can be given {address}: it is {what}")]
    NoHost {
        /// The address.
        address: IpAddr,
        /// The kind of address, such as "a multicast address".
        what: &'static str,
    },
}

impl CardAddress {
    /// The caller ensures that a host can have the address.
    pub(crate) fn ipv4(address: Ipv4Addr, prefix: u8) -> CardAddress {
        let address = address.into();
        CardAddress { address, prefix }
    }

    pub(crate) fn to_ipv4(self) -> Option<Ipv4Addr> {
        match self.address {
            IpAddr::V4(address) => Some(address),
            IpAddr::V6(_) => None,
        }
    }

    /// Returns the address.
    pub fn address(&self) -> IpAddr {
        self.address
    }

    /// Returns the prefix length in bits.
    pub fn prefix(&self) -> u8 {
        self.prefix
    }
}

serde_as_text!(CardAddress);

impl fmt::Display for CardAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.address, self.prefix)
    }
}

impl FromStr for CardAddress {
    type Err = CardAddressError;

    fn from_str(text: &str) -> Result<CardAddress, CardAddressError> {
        let parsed = text.split_once('/').and_then(|(address, prefix)| {
            let (address, prefix) = (address.parse().ok()?, prefix.parse().ok()?);
            let bits = if IpAddr::is_ipv4(&address) { 32 } else { 128 };
            (1..=bits)
                .contains(&prefix)
                .then_some((address, prefix, bits))
        });
        let (address, prefix, bits) = parsed.ok_or_else(|| CardAddressError::Form {
            text: text.to_owned(),
        })?;
        match non_host_kind(address, bits - prefix) {
            Some(what) => Err(CardAddressError::NoHost { address, what }),
            None => Ok(CardAddress { address, prefix }),
        }
    }
}

/// Describes the kind of `address` if it cannot be assigned to a host.
fn non_host_kind(address: IpAddr, host_bits: u8) -> Option<&'static str> {
    let (number, is_reserved) = match address {
        IpAddr::V4(address) => {
            let [first, ..] = address.octets();
            let is_reserved = first == 0 || first >= 240;
            (u128::from(address.to_bits()), is_reserved)
        }
        IpAddr::V6(address) => (address.to_bits(), address.to_ipv4_mapped().is_some()),
    };
    let host_mask = 1u128
        .checked_shl(host_bits.into())
        .unwrap_or(0)
        .wrapping_sub(1);
    // Networks of one or two hosts have no network or broadcast address (RFC 3021, RFC 6164).
    let has_others = host_bits > 1;
    let link_local = matches!(address, IpAddr::V6(address) if address.is_unicast_link_local());
    let kinds = [
        (address.is_loopback(), "a loopback address"),
        (address.is_multicast(), "a multicast address"),
        (
            address.is_unspecified() || is_reserved,
            "unspecified or reserved",
        ),
        (
            link_local,
            "link-local, and each network interface gets such an address automatically",
        ),
        (
            has_others && number & host_mask == 0,
            "the address of its network",
        ),
        (
            has_others && address.is_ipv4() && number & host_mask == host_mask,
            "the broadcast address of its network",
        ),
    ];
    kinds
        .into_iter()
        .find_map(|(applies, what)| applies.then_some(what))
}

/// Reads the decimal digits of `number` as hexadecimal: 10 becomes 0x10.
fn decimal_digits_as_hex(number: u8) -> u16 {
    u16::from_str_radix(&number.to_string(), 16).expect("decimal digits are hexadecimal ones")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(segment: u8, machine: u8, place: u8, expected: &str) {
        let card = Card::new(segment, Mtu::STANDARD, machine, place, &[]);
        let actual = format!("{} {} {} {}", card.name, card.mac, card.ipv4, card.ipv6);
        assert_eq!(actual, expected);
    }

    #[track_caller]
    fn check_configured(configured: &[&str], expected: &str) {
        let configured: Vec<CardAddress> = configured
            .iter()
            .map(|text| text.parse().unwrap())
            .collect();
        let card = Card::new(1, Mtu::STANDARD, 3, 1, &configured);
        let all: Vec<String> = card.addresses.iter().map(CardAddress::to_string).collect();
        let all = all.join(" ");
        assert_eq!(format!("{} {}: {all}", card.ipv4, card.ipv6), expected);
    }

    #[track_caller]
    fn check_refused(text: &str, expected: &str) {
        let error = text.parse::<CardAddress>().unwrap_err();
        assert_eq!(error.to_string(), expected);
    }

    #[test]
    fn told_addresses_stand_for_the_usual_one_of_their_family() {
        check_configured(
            &["10.0.0.1/8", "10.0.0.2/8"],
            "10.0.0.1 2001:db8:1::3: 2001:db8:1::3/64 10.0.0.1/8 10.0.0.2/8",
        );
        check_configured(
            &["fd00::1/64"],
            "192.168.1.3 fd00::1: 192.168.1.3/24 fd00::1/64",
        );
        check_configured(
            &["fd00::1/64", "10.0.0.0/31"],
            "10.0.0.0 fd00::1: fd00::1/64 10.0.0.0/31",
        );
        check_configured(
            &["10.0.0.255/32", "fd00::/128"],
            "10.0.0.255 fd00::: 10.0.0.255/32 fd00::/128",
        );
    }

    #[test]
    fn what_no_host_can_have_is_refused() {
        for text in [
            "",
            "192.168.1.1",
            "192.168.1.1/33",
            "192.168.1.1/0",
            "a/24",
            "fd00::1/129",
        ] {
            check_refused(
                text,
                &format!(
                    "{text:?} is not an address with a prefix length, such as \"192.168.1.1/24\" or \"fd00::1/64\""
                ),
            );
        }
        for (address, prefix, what) in [
            ("127.0.0.2", 8, "a loopback address"),
            ("::1", 128, "a loopback address"),
            ("224.0.0.1", 24, "a multicast address"),
            ("ff02::1", 64, "a multicast address"),
            ("0.0.0.0", 24, "unspecified or reserved"),
            ("255.255.255.255", 32, "unspecified or reserved"),
            ("::", 64, "unspecified or reserved"),
            (
                "fe80::1",
                64,
                "link-local, and each network interface gets such an address automatically",
            ),
            ("192.168.1.0", 24, "the address of its network"),
            ("fd00::", 64, "the address of its network"),
            ("192.168.1.255", 24, "the broadcast address of its network"),
        ] {
            check_refused(
                &format!("{address}/{prefix}"),
                &format!("no machine can be given {address}: it is {what}"),
            );
        }
    }

    #[test]
    fn addresses_follow_from_numbers() {
        check(1, 3, 1, "eth1 52:54:00:12:01:03 192.168.1.3 2001:db8:1::3");
        check(
            2,
            10,
            3,
            "eth3 52:54:00:12:02:0a 192.168.2.10 2001:db8:2::10",
        );
        check(
            254,
            250,
            8,
            "eth8 52:54:00:12:fe:fa 192.168.254.250 2001:db8:254::250",
        );
    }
}
