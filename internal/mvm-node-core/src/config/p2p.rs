//! Settings of peer-to-peer connections. They stand beside [`Settings`](super::Settings), which is released and cannot grow.

use std::{
    ffi::OsString,
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
};

use mvm_p2p::RelayUrl;
use mvm_text::path::expand_home;
use serde::Deserialize;
use tokio_rustls::rustls::pki_types::{CertificateDer, pem::PemObject as _};

use super::{Auth, Config, ConfigError, settings::variable};

/// What the names of these settings begin with.
pub(super) const PREFIX: &str = "p2p";

/// How a node accepts peer-to-peer connections.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct P2pConfig {
    /// Address and UDP port.
    pub listen: SocketAddr,
    /// The addresses in its ticket; if there are none, those that the node finds.
    pub addresses: Vec<SocketAddr>,
    /// The relay at which it stays reachable.
    pub relay: Option<RelayUrl>,
    /// Authorities (PEM) to trust for the relay, besides the system's.
    pub relay_ca: Option<Vec<u8>>,
}

/// What one source says; nothing for what it leaves open.
#[derive(Debug, Default, Deserialize)]
pub(super) struct P2pSettings {
    p2p: Option<bool>,
    p2p_listen: Option<SocketAddr>,
    p2p_addresses: Option<Vec<SocketAddr>>,
    p2p_relay: Option<RelayUrl>,
    p2p_relay_ca: Option<PathBuf>,
}

impl P2pSettings {
    /// Takes from the environment what that says, and the rest from here.
    pub(super) fn overridden_by(
        self,
        environment: &[(OsString, OsString)],
        home: Option<&Path>,
    ) -> Result<Self, ConfigError> {
        let list = |text: &str| {
            text.split(',')
                .map(|each| each.trim().parse().ok())
                .collect()
        };
        let path = |text: &str| Some(expand_home(Path::new(text), home));
        Ok(Self {
            p2p: variable(environment, "p2p", |text| text.parse().ok())?.or(self.p2p),
            p2p_listen: variable(environment, "p2p_listen", |text| text.parse().ok())?
                .or(self.p2p_listen),
            p2p_addresses: variable(environment, "p2p_addresses", list)?.or(self.p2p_addresses),
            p2p_relay: variable(environment, "p2p_relay", |text| text.parse().ok())?
                .or(self.p2p_relay),
            p2p_relay_ca: variable(environment, "p2p_relay_ca", path)?.or(self.p2p_relay_ca),
        })
    }

    /// Fills in the defaults and checks that everything fits; nothing unless `p2p = true`.
    pub(super) fn complete(self, config: &Config) -> Result<Option<P2pConfig>, ConfigError> {
        if self.p2p != Some(true) {
            return Ok(None);
        }
        let addresses = self.p2p_addresses.unwrap_or_default();
        let is_vague = |address: &&SocketAddr| address.ip().is_unspecified() || address.port() == 0;
        if let Some(vague) = addresses.iter().find(is_vague) {
            return Err(bad(
                "p2p_addresses",
                format!("peers cannot connect to {vague}"),
            ));
        }
        check_possible(config)?;
        let every_interface = SocketAddr::from((Ipv4Addr::UNSPECIFIED, config.listen.port()));
        Ok(Some(P2pConfig {
            listen: self.p2p_listen.unwrap_or(every_interface),
            addresses,
            relay: self.p2p_relay,
            relay_ca: self.p2p_relay_ca.map(authorities).transpose()?,
        }))
    }
}

fn check_possible(config: &Config) -> Result<(), ConfigError> {
    if config.access.auth == Auth::None {
        return Err(bad(
            "p2p",
            "needs tokens, because anybody with the ticket can connect: set tokens = \"PATH\", a file that `mvm-ci token new \
                 NAME --scope SCOPE --file PATH` creates, and do not set auth = \"none\"",
        ));
    }
    mvm_p2p::available().map_err(|error| bad("p2p", error.to_string()))
}

fn authorities(path: PathBuf) -> Result<Vec<u8>, ConfigError> {
    let pem = match fs::read(&path) {
        Ok(pem) => pem,
        Err(source) => return Err(ConfigError::Read { path, source }),
    };
    match CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>() {
        Ok(certificates) if !certificates.is_empty() => Ok(pem),
        _ => Err(bad(
            "p2p_relay_ca",
            format!("{} has no certificates in PEM form", path.display()),
        )),
    }
}

fn bad(key: &'static str, problem: impl Into<String>) -> ConfigError {
    ConfigError::Inconsistent {
        key,
        problem: problem.into(),
    }
}
