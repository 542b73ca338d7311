//! A ticket: the keys and addresses of a cluster's nodes, as one word.
//!
//! The word is `mvmci1`, then base 32 of the nodes in postcard's format followed by their CRC-32 (big-endian). It holds no secret.

use std::{fmt, net::SocketAddr, str::FromStr};

use data_encoding::BASE32_NOPAD;
use serde::{Deserialize, Serialize};

use crate::RelayUrl;

const PREFIX: &str = "mvmci";
const VERSION: char = '1';

/// How to reach one node.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct NodeAddress {
    /// Its number in its cluster.
    pub node: u64,
    /// The Ed25519 key with which it proves who it is.
    pub public_key: [u8; 32],
    /// The relay at which it waits.
    pub relay: Option<RelayUrl>,
    /// UDP addresses at which it may be reached directly.
    pub addresses: Vec<SocketAddr>,
}

/// How to reach the nodes of a cluster; at least one.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Ticket(Vec<NodeAddress>);

/// Why text is no [`Ticket`].
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum TicketError {
    /// It is something else, or lacks its beginning.
    #[error("a ticket begins with {PREFIX}{VERSION}")]
    NoTicket,
    /// Its version is unknown.
    #[error("the ticket is from a newer release of mvm-ci")]
    Newer,
    /// Its checksum is wrong.
    #[error(
        "the ticket is cut off or mistyped; copy all of it, and put it in quotes if it has spaces or line breaks"
    )]
    Damaged,
}

impl Ticket {
    /// Returns the ticket for these nodes, or nothing if there are none.
    pub fn new(nodes: Vec<NodeAddress>) -> Option<Self> {
        (!nodes.is_empty()).then_some(Self(nodes))
    }

    /// The nodes, in the order in which they are tried.
    pub fn nodes(&self) -> &[NodeAddress] {
        &self.0
    }
}

impl From<NodeAddress> for Ticket {
    fn from(node: NodeAddress) -> Self {
        Self(vec![node])
    }
}

impl fmt::Display for Ticket {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = postcard::to_vec(&self.0).map_err(|_| fmt::Error)?;
        bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
        let word = BASE32_NOPAD.encode(&bytes).to_ascii_lowercase();
        write!(formatter, "{PREFIX}{VERSION}{word}")
    }
}

/// Ignores case, and what e-mail and chat programs add: spaces, line breaks, quote marks, hyphens and invisible characters.
impl FromStr for Ticket {
    type Err = TicketError;

    fn from_str(text: &str) -> Result<Self, TicketError> {
        // A URL, or a host and a port, may begin like a ticket.
        if text.contains(':') {
            return Err(TicketError::NoTicket);
        }
        let word = text.replace("=20", "").to_ascii_lowercase();
        let word: String = word.chars().filter(char::is_ascii_alphanumeric).collect();
        let rest = word.strip_prefix(PREFIX).ok_or(TicketError::NoTicket)?;
        match rest.strip_prefix(VERSION) {
            Some(encoded) => decode(encoded).ok_or(TicketError::Damaged),
            None if rest.starts_with(|next| ('2'..='9').contains(&next)) => Err(TicketError::Newer),
            None => Err(TicketError::NoTicket),
        }
    }
}

fn decode(encoded: &str) -> Option<Ticket> {
    let upper = encoded.to_ascii_uppercase();
    let bytes = BASE32_NOPAD.decode(upper.as_bytes()).ok()?;
    let (nodes, checksum) = bytes.split_last_chunk()?;
    if crc32fast::hash(nodes).to_be_bytes() != *checksum {
        return None;
    }
    Ticket::new(postcard::from_bytes(nodes).ok()?)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn ticket() -> Ticket {
        let first = NodeAddress {
            node: 1,
            public_key: [1; 32],
            relay: Some("https://relay.test".parse().unwrap()),
            addresses: vec!["192.0.2.1:3020".parse().unwrap()],
        };
        let second = NodeAddress {
            node: 300,
            public_key: [2; 32],
            relay: None,
            addresses: vec!["[2001:db8::2]:7".parse().unwrap()],
        };
        Ticket(vec![first, second])
    }

    /// Tickets are kept in users' files.
    #[test]
    fn the_format_stays() {
        let word = "mvmci1aiaqcaibaeaqcaibaeaqcaibaeaqcaibaeaqcaibaeaqcaibaeaqcaibcjuhi5dqom5c6l3smvwgc6joorsxg5abadaaaa\
                    qbzql2yaqcaibaeaqcaibaeaqcaibaeaqcaibaeaqcaibaeaqcaibaeaqcaiaacajaaeg3qaaaaaaaaaaaaaaaaaaca53gak7c";
        assert_eq!(ticket().to_string(), word);
        assert_eq!(word.parse(), Ok(ticket()));
    }

    #[test]
    fn what_mail_adds_is_ignored() {
        let word = ticket().to_string();
        let (head, tail) = word.split_at(72);
        let breaks = [
            " ", "\n", "\r\n", "\r\n> > ", "=\r\n", "=20\n", "-\n", "\\\n", "\u{a0}", "\u{ad}",
            "\u{200b}",
        ];
        let broken = breaks.map(|gap| format!("{head}{gap}{tail}"));
        let wrapped = [
            format!("\u{feff}{word}\r\n"),
            format!("“{word}”."),
            format!("<{word}>"),
            format!("`{word}`"),
            word.to_uppercase(),
        ];
        for text in broken.iter().chain(&wrapped) {
            assert_eq!(text.parse(), Ok(ticket()), "{text}");
        }
    }

    #[test]
    fn every_cut_and_every_typo_is_noticed() {
        let word = ticket().to_string();
        for at in PREFIX.len() + 1..word.len() {
            assert_eq!(word[..at].parse::<Ticket>(), Err(TicketError::Damaged));
            let other = if &word[at..=at] == "a" { "b" } else { "a" };
            let typo = format!("{}{other}{}", &word[..at], &word[at + 1..]);
            assert_eq!(typo.parse::<Ticket>(), Err(TicketError::Damaged));
        }
        assert_eq!(word[3..].parse::<Ticket>(), Err(TicketError::NoTicket));
        assert_eq!("mvmci1:3020".parse::<Ticket>(), Err(TicketError::NoTicket));
        assert_eq!("mvmci2aaaa".parse::<Ticket>(), Err(TicketError::Newer));
    }

    proptest! {
        #[test]
        fn any_bytes_with_a_right_checksum_are_read_or_refused(mut bytes: Vec<u8>) {
            bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
            if let Some(ticket) = decode(&BASE32_NOPAD.encode(&bytes)) {
                prop_assert_eq!(ticket.to_string().parse(), Ok(ticket));
            }
        }
    }
}
