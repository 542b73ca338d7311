//! `mvm-ci worker` with real nodes on loopback, by URL and by ticket.
//!
//! The tests of tickets need the feature `p2p`, and run in the full tier. NAT and a working relay are in `scenarios/p2p`.

mod credentials;
mod fleet;
mod inputs;
mod jobs;
mod management;
#[cfg(not(feature = "p2p"))]
mod not_built;
// Always compiled, so that the gate lints it.
#[cfg_attr(not(feature = "p2p"), allow(dead_code))]
mod p2p;
mod reload;
mod requests;
mod team;
mod tokens;
