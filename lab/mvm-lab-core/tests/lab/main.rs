//! Labs of real machines. Tests that signal their own process, or count what it has, are in programs of their own.

// Helpers of tests may unwrap as tests do.
#![allow(clippy::unwrap_used)]

mod arm64;
mod captures;
mod checkpoints;
mod client_ports;
mod datagrams;
mod debian;
mod disks;
mod faults;
mod firewall;
mod first_start;
mod formed;
mod forwards;
mod kept_files;
mod misfortunes;
mod nat;
mod network;
mod pages;
mod power;
mod programs;
mod public_network;
mod scripts;
mod sdk;
mod segments;
mod servers;
mod services;
mod shared;
mod streams;
#[path = "../support/mod.rs"]
mod support;
mod versions;
mod warm;
