//! Static routes to networks that a machine is not directly connected to.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    str::FromStr,
};

use mvm_text::quoted;

use crate::text_form::serde_as_text;

/// A destination network and its gateway, in the syntax of `ip route`: `10.0.0.0/8 via 192.168.1.2`
/// or `default via 192.168.1.1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    network: IpAddr,
    /// The prefix length, which is 0 for the default route.
    prefix: u8,
    gateway: IpAddr,
}

/// An error from parsing a [`Route`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RouteError {
    /// The input does not have the form `NETWORK via GATEWAY`.
    #[error(
        "{} is not a route such as \"10.0.0.0/8 via 192.168.1.2\" or \"default via 192.168.1.1\"",
        quoted(.text)
    )]
    Form {
        /// The input.
        text: String,
    },
    /// One address is IPv4, and the other is IPv6.
    #[error(
        "{} is not a route: its network and its gateway must both be IPv4 or both IPv6",
        quoted(.text)
    )]
    Families {
        /// The input.
        text: String,
    },
    /// The destination address has host bits set.
    #[error(
        "{} is not a route: {address}/{prefix} is an address in the network {network}/{prefix}",
        quoted(.text)
    )]
    NoNetwork {
        /// The input.
        text: String,
        /// The address.
        address: IpAddr,
        /// The prefix length.
        prefix: u8,
        /// The address of the network.
        network: IpAddr,
    },
}

impl Route {
    /// The caller ensures that `network` has no host bits set.
    pub(crate) fn ipv4(network: Ipv4Addr, prefix: u8, gateway: Ipv4Addr) -> Route {
        Route {
            network: network.into(),
            prefix,
            gateway: gateway.into(),
        }
    }

    /// Returns the network and its prefix length, unless this is an IPv6 route.
    pub(crate) fn ipv4_destination(&self) -> Option<(Ipv4Addr, u8)> {
        match self.network {
            IpAddr::V4(network) => Some((network, self.prefix)),
            IpAddr::V6(_) => None,
        }
    }
}

serde_as_text!(Route);

impl fmt::Display for Route {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.prefix {
            0 => write!(formatter, "default via {}", self.gateway),
            prefix => write!(formatter, "{}/{prefix} via {}", self.network, self.gateway),
        }
    }
}

impl FromStr for Route {
    type Err = RouteError;

    fn from_str(text: &str) -> Result<Route, RouteError> {
        let parsed = parse(text).ok_or_else(|| RouteError::Form {
            text: text.to_owned(),
        })?;
        let Route {
            network: address,
            prefix,
            gateway,
        } = parsed;
        if address.is_ipv4() != gateway.is_ipv4() {
            return Err(RouteError::Families {
                text: text.to_owned(),
            });
        }
        let network = network_of(address, prefix);
        if network == address {
            Ok(parsed)
        } else {
            Err(RouteError::NoNetwork {
                text: text.to_owned(),
                address,
                prefix,
                network,
            })
        }
    }
}

/// Parses a route without checking its address families or host bits.
fn parse(text: &str) -> Option<Route> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let [network, "via", gateway] = words[..] else {
        return None;
    };
    let gateway: IpAddr = gateway.parse().ok()?;
    let (network, prefix) = match network.split_once('/') {
        Some((address, prefix)) => (address.parse().ok()?, prefix.parse().ok()?),
        None if network == "default" => (network_of(gateway, 0), 0),
        None => return None,
    };
    let bits = if IpAddr::is_ipv4(&network) { 32 } else { 128 };
    (prefix <= bits).then_some(Route {
        network,
        prefix,
        gateway,
    })
}

/// Clears the host bits of `address`.
fn network_of(address: IpAddr, prefix: u8) -> IpAddr {
    let prefix = u32::from(prefix);
    match address {
        IpAddr::V4(address) => {
            let mask = u32::MAX.checked_shl(32 - prefix).unwrap_or(0);
            Ipv4Addr::from_bits(address.to_bits() & mask).into()
        }
        IpAddr::V6(address) => {
            let mask = u128::MAX.checked_shl(128 - prefix).unwrap_or(0);
            Ipv6Addr::from_bits(address.to_bits() & mask).into()
        }
    }
}

/// Returns whether a route is for IPv6.
pub fn is_ipv6_route(route: &Route) -> bool {
    route.gateway.is_ipv6()
}
#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, expected: &str) {
        let actual = match text.parse::<Route>() {
            Ok(route) => route.to_string(),
            Err(error) => error.to_string(),
        };
        assert_eq!(actual, expected);
    }

    #[test]
    fn routes_are_what_ip_takes() {
        for text in [
            "10.0.0.0/8 via 192.168.1.2",
            "10.1.2.3/32 via 192.168.1.2",
            "default via 192.168.1.1",
            "2001:db8:2::/48 via 2001:db8:1::2",
            "default via fe80::1",
        ] {
            check(text, text);
        }
        check(" 0.0.0.0/0  via 10.0.0.1", "default via 10.0.0.1");
        check("::/0 via fd00::1", "default via fd00::1");
    }

    #[test]
    fn what_is_no_route_is_refused() {
        for text in [
            "",
            "10.0.0.0/8",
            "10.0.0.0 via 192.168.1.2",
            "10.0.0.0/33 via 192.168.1.2",
            "10.0.0.0/8 via gateway",
            "10.0.0.0/8 dev eth1",
            "10.0.0.0/8 via 192.168.1.2 dev eth1",
        ] {
            check(
                text,
                &format!(
                    "{text:?} is not a route such as \"10.0.0.0/8 via 192.168.1.2\" or \"default via 192.168.1.1\""
                ),
            );
        }
        check(
            "10.0.0.0/8 via fd00::1",
            "\"10.0.0.0/8 via fd00::1\" is not a route: its network and its gateway must both be IPv4 or both IPv6",
        );
        check(
            "10.1.0.0/8 via 192.168.1.2",
            "\"10.1.0.0/8 via 192.168.1.2\" is not a route: 10.1.0.0/8 is an address in the network 10.0.0.0/8",
        );
        check(
            "fd00::1/64 via fd01::1",
            "\"fd00::1/64 via fd01::1\" is not a route: fd00::1/64 is an address in the network fd00::/64",
        );
    }
}
