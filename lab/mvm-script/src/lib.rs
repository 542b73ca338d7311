//! Runs Python test scripts with the API of the NixOS test driver; `docs/scripts.md` is their
//! manual. A real `python3` runs the script, and sends requests for machines to this engine.
//!
//! ```text
//!  script.py ── python/ (our client module) ══ socket, JSON lines ══ ScriptSession ── Lab
//!                  │ stdout, stderr                                          │
//!                  └──────────────── lines of the test's log ────────────────┘
//! ```
//!
//! `wire` defines the requests, and `dispatch` routes them to `lifecycle`, `faults`, `commands`,
//! `waits`, `files` and `network`. `firewall` and `shaping` warn about ineffective commands.
//! `preparation` caches the requests before a workload, and `debugger` serves `mvm-ci debug`.
//! `pytest` serves a test whose Python process is pytest, not our child.

mod command_output;
mod commands;
mod connection;
mod debugger;
mod dispatch;
mod driver;
mod faults;
mod files;
mod firewall;
mod holds;
mod lifecycle;
mod machine;
mod network;
mod plain;
mod preparation;
mod pytest;
mod python;
mod scenarios;
mod session;
mod shaping;
mod shell;
mod waits;
mod wire;
mod workload;

pub use self::{
    commands::shell_command,
    debugger::{Debugger, Replayer},
    pytest::{PytestEnd, serve_pytest},
    python::PythonError,
    scenarios::{Prompt, ScriptError, ScriptTest, topology_file},
    workload::{Workload, WorkloadFuture},
};
