//! The actions of scheduled faults, and their translation into faults of the lab.

use std::{fmt, time::Duration};

use mvm_lab_core::{
    PowerLoss,
    fault::{Directions, Fault, JitterShape, NemesisKind, NetworkFault},
};
use mvm_topology::OperationName;
use serde::{Deserialize, Serialize};

/// About ten full frames: with a longer queue, a slow link would only be a delayed one.
const QUEUE_BYTES: u32 = 16 << 10;

/// The effect of a fault on its machines. The names in files include those of version 1.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "fault")]
pub enum Action {
    /// Cuts them off from the others; if they are all machines, each from each.
    Partition,
    /// Splits the others in two halves that both reach the machine.
    Bridge,
    /// Lets each machine receive from a different majority.
    Ring,
    /// Cuts the directions from the others to them, or the opposite ones.
    OneWay {
        /// Whether the directions to the machines are cut.
        inbound: bool,
    },
    /// Drops what clients send to them, or their replies.
    ClientCut {
        /// Whether the replies are lost, and the requests arrive.
        replies: bool,
    },
    /// Delays their packets.
    Delay {
        /// The added latency; the jitter is half of it.
        ms: u64,
    },
    /// Drops some of their packets.
    Loss {
        /// The probability of each failure.
        probability: f64,
    },
    /// Limits the rate of their links.
    SlowLink {
        /// The rate.
        kbit_per_s: u64,
    },
    /// Kills the server's processes.
    Kill,
    /// Stops the server's processes with SIGSTOP.
    Stop,
    /// Kills the machines.
    Crash,
    /// Cuts their power. Their disks stall first, so that writes are in flight.
    Power {
        /// The duration of the stall.
        #[serde(default)]
        stall_ms: u64,
    },
    /// Pauses the machines and their clocks.
    Pause,
    /// Pauses the machines while their clocks continue.
    Hang,
    /// Makes their clocks jump.
    Jump {
        /// The size of the jump; negative is backwards.
        seconds: f64,
    },
    /// Makes their clocks jump back and forth.
    Strobe {
        /// The size of the jump; negative is backwards.
        seconds: f64,
        /// The interval between jumps.
        every_ms: u64,
    },
    /// Changes the speed of their clocks.
    Drift {
        /// The change of speed.
        ppm: f64,
    },
    /// Limits their processor time.
    Cpu {
        /// The remaining share, from 0 to 1.
        limit: f64,
    },
    /// Pauses threads of their instrumented programs.
    ThreadPause {
        /// The longest pause.
        ms: u64,
        /// Chooses the edges.
        seed: u32,
    },
    /// Delays the requests of their disks.
    SlowDisk {
        /// The added latency; the jitter is half of it.
        ms: u64,
    },
    /// Holds back all responses of their disks.
    DiskStall,
    /// Fails writes and flushes. Ends with a restart of the machine, whose file system may have
    /// become read-only.
    DiskErrors {
        /// The probability of each failure.
        probability: f64,
    },
    /// Fills their disks.
    DiskFull,
    /// Crashes the machine, and damages one of the server's files, which `file` chooses.
    Corrupt {
        /// Whether to truncate the file instead of flipping bits.
        truncate: bool,
        /// An index into the server's files, modulo their number.
        file: u32,
    },
    /// The disk ignores flushes for so long, and then loses its power.
    DiskLie {
        /// The time for which flushes are ignored.
        lie_ms: u64,
    },
    /// Removes a member, which joins as a new one at the end.
    RemoveMember,
    /// Removes a member, which joins as a new one at once.
    ReplaceMember,
    /// Adds a spare, which is removed at the end.
    AddMember,
    /// Shuts a machine down, which boots its next version at the end.
    Upgrade,
    /// The same with its previous version.
    Downgrade,
    /// Runs the steps of a declared operation.
    Operation {
        /// The operation.
        name: OperationName,
    },
}

/// The class of a fault, which decides the faults that it can overlap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FaultLayer {
    /// It cuts links. A second cut would replace it.
    Cut,
    /// It takes a machine or its server out. A machine has one such fault at a time.
    Outage,
    /// It degrades a machine or its links, and goes with anything.
    Degradation,
}

impl FaultLayer {
    pub(crate) const fn of(kind: NemesisKind) -> FaultLayer {
        use NemesisKind::*;
        match kind {
            Partition | Bridge | Ring | OneWay | ClientCut => FaultLayer::Cut,
            Delay | Loss | SlowLink | Clock | Cpu | SlowDisk | ThreadPause => {
                FaultLayer::Degradation
            }
            Kill | Stop | Crash | Power | Pause | Hang | DiskStall | DiskErrors | DiskFull
            | Corrupt | DiskLie | Upgrade | Downgrade => FaultLayer::Outage,
            // Their steps take their own time, so the operator keeps other faults away if it must.
            RemoveMember | ReplaceMember | AddMember | Operation(_) => FaultLayer::Degradation,
        }
    }
}

/// A machine that a fault hits.
#[derive(Clone, Debug, Default)]
pub struct Victim {
    /// The machine's name.
    pub name: String,
    /// The names of its private disks.
    pub disks: Vec<String>,
    /// Selects the processes of its server.
    pub process: String,
    /// The server's data.
    pub files: Vec<String>,
}

impl Action {
    /// Returns the plain action of a kind that takes a machine out.
    pub(crate) const fn taking_out(kind: NemesisKind) -> Action {
        match kind {
            NemesisKind::Partition => Action::Partition,
            NemesisKind::Stop => Action::Stop,
            NemesisKind::Pause => Action::Pause,
            NemesisKind::Kill => Action::Kill,
            NemesisKind::Crash => Action::Crash,
            NemesisKind::Power => Action::Power { stall_ms: 0 },
            _ => Action::Hang,
        }
    }

    /// Returns whether it silences a machine and leaves its memory.
    pub(crate) const fn holds(&self) -> bool {
        matches!(
            self,
            Action::Partition | Action::OneWay { .. } | Action::Stop | Action::Pause | Action::Hang
        )
    }

    /// Returns the kind that selects it.
    pub const fn kind(&self) -> NemesisKind {
        match self {
            Action::Partition => NemesisKind::Partition,
            Action::Bridge => NemesisKind::Bridge,
            Action::Ring => NemesisKind::Ring,
            Action::OneWay { .. } => NemesisKind::OneWay,
            Action::ClientCut { .. } => NemesisKind::ClientCut,
            Action::Delay { .. } => NemesisKind::Delay,
            Action::Loss { .. } => NemesisKind::Loss,
            Action::SlowLink { .. } => NemesisKind::SlowLink,
            Action::Kill => NemesisKind::Kill,
            Action::Stop => NemesisKind::Stop,
            Action::Crash => NemesisKind::Crash,
            Action::Power { .. } => NemesisKind::Power,
            Action::Pause => NemesisKind::Pause,
            Action::Hang => NemesisKind::Hang,
            Action::Jump { .. } | Action::Strobe { .. } | Action::Drift { .. } => {
                NemesisKind::Clock
            }
            Action::Cpu { .. } => NemesisKind::Cpu,
            Action::ThreadPause { .. } => NemesisKind::ThreadPause,
            Action::SlowDisk { .. } => NemesisKind::SlowDisk,
            Action::DiskStall => NemesisKind::DiskStall,
            Action::DiskErrors { .. } => NemesisKind::DiskErrors,
            Action::DiskFull => NemesisKind::DiskFull,
            Action::Corrupt { .. } => NemesisKind::Corrupt,
            Action::DiskLie { .. } => NemesisKind::DiskLie,
            Action::RemoveMember => NemesisKind::RemoveMember,
            Action::ReplaceMember => NemesisKind::ReplaceMember,
            Action::AddMember => NemesisKind::AddMember,
            Action::Upgrade => NemesisKind::Upgrade,
            Action::Downgrade => NemesisKind::Downgrade,
            Action::Operation { name } => NemesisKind::Operation(*name),
        }
    }

    pub(crate) const fn layer(&self) -> FaultLayer {
        FaultLayer::of(self.kind())
    }

    /// Returns whether it can only be injected into a machine that runs.
    pub(crate) const fn needs_guest(&self) -> bool {
        matches!(self.layer(), FaultLayer::Outage)
            || matches!(self.kind(), NemesisKind::Clock | NemesisKind::Cpu)
            || matches!(self, Action::ThreadPause { .. })
            || self.has_steps()
    }

    /// Returns whether it consists of steps that a topology or a client declares.
    pub(crate) const fn has_steps(&self) -> bool {
        self.kind().changes_members() || matches!(self, Action::Operation { .. })
    }

    /// Returns whether its machines boot when it ends.
    pub(crate) const fn reboots(&self) -> bool {
        self.kind().reboots() || self.kind().changes_version()
    }

    /// Returns whether the server may have to be started when it ends.
    pub(crate) const fn ends_server(&self) -> bool {
        self.reboots() || matches!(self, Action::Kill | Action::DiskFull)
    }

    /// Returns whether it destroys data that was synced. A correct server may then refuse to start.
    pub(crate) const fn damages(&self) -> bool {
        self.kind().damages()
    }

    /// Returns the faults that lead up to a power loss, and for how long. They end with it.
    pub(crate) fn prelude(&self, victims: &[Victim]) -> Option<(Vec<Fault>, Duration)> {
        let (faults, ms) = match *self {
            Action::Power { stall_ms } if stall_ms > 0 => {
                (Action::DiskStall.faults(victims, &[]), stall_ms)
            }
            Action::DiskLie { lie_ms } => {
                let lie = |machine, disk| Fault::DiskLie { machine, disk };
                (on_disks(victims, lie), lie_ms)
            }
            _ => return None,
        };
        Some((faults, Duration::from_millis(ms)))
    }

    /// Returns the lab's faults that do this to `victims`; `others` are the remaining machines.
    pub fn faults(&self, victims: &[Victim], others: &[String]) -> Vec<Fault> {
        let names: Vec<String> = victims.iter().map(|victim| victim.name.clone()).collect();
        let each = |fault: &dyn Fn(String) -> Fault| names.iter().cloned().map(fault).collect();
        let on_servers = |fault: &dyn Fn(String, String) -> Fault| {
            let fault = |victim: &Victim| fault(victim.name.clone(), victim.process.clone());
            victims.iter().map(fault).collect()
        };
        let on_links = |fault: &dyn Fn(Directions) -> NetworkFault| match others {
            [] => vec![fault(Directions::All).into()],
            _ => each(&|machine| fault(Directions::Of(machine)).into()),
        };
        let ms = Duration::from_millis;
        match *self {
            Action::Partition => {
                let size = if others.is_empty() {
                    1
                } else {
                    names.len().max(1)
                };
                let groups = names.chunks(size).map(<[String]>::to_vec).collect();
                vec![NetworkFault::Partition { groups }.into()]
            }
            Action::Bridge => each(&|machine| NetworkFault::Bridge { machine }.into()),
            Action::Ring => vec![NetworkFault::MajoritiesRing.into()],
            Action::OneWay { inbound: true } => one_way(others, &names),
            Action::OneWay { inbound: false } => one_way(&names, others),
            // Clients are not on the network of the lab.
            Action::ClientCut { .. } => Vec::new(),
            Action::ThreadPause { .. }
            | Action::RemoveMember
            | Action::ReplaceMember
            | Action::AddMember
            | Action::Upgrade
            | Action::Downgrade
            | Action::Operation { .. } => Vec::new(),
            Action::Delay { ms: delay } => on_links(&|directions| NetworkFault::Delay {
                directions,
                delay: ms(delay),
                jitter: ms(delay / 2),
                shape: JitterShape::default(),
            }),
            Action::Loss { probability } => on_links(&|directions| NetworkFault::Loss {
                directions,
                probability,
            }),
            Action::SlowLink { kbit_per_s } => on_links(&|directions| NetworkFault::Rate {
                directions,
                bits_per_second: kbit_per_s.saturating_mul(1000),
                queue_bytes: QUEUE_BYTES,
            }),
            Action::Kill => on_servers(&|machine, process| Fault::Kill { machine, process }),
            Action::Stop => on_servers(&|machine, process| Fault::StopProcess { machine, process }),
            Action::Crash | Action::Corrupt { .. } => each(&|machine| Fault::Crash { machine }),
            Action::Power { .. } | Action::DiskLie { .. } => vec![Fault::PowerLoss {
                machines: names,
                writes: PowerLoss::default(),
            }],
            Action::Pause => each(&|machine| Fault::Pause { machine }),
            Action::Hang => each(&|machine| Fault::Hang { machine }),
            Action::Jump { seconds } => each(&|machine| Fault::ClockJump { machine, seconds }),
            Action::Strobe { seconds, every_ms } => each(&|machine| Fault::ClockStrobe {
                machine,
                seconds,
                every: ms(every_ms),
            }),
            Action::Drift { ppm } => each(&|machine| Fault::ClockDrift { machine, ppm }),
            Action::Cpu { limit } => each(&|machine| Fault::CpuLimit { machine, limit }),
            Action::SlowDisk { ms: latency } => {
                on_disks(victims, |machine, disk| Fault::DiskSlow {
                    machine,
                    disk,
                    latency: ms(latency),
                    jitter: ms(latency / 2),
                })
            }
            Action::DiskStall => {
                on_disks(victims, |machine, disk| Fault::DiskStall { machine, disk })
            }
            Action::DiskErrors { probability } => {
                on_disks(victims, |machine, disk| Fault::DiskErrors {
                    machine,
                    disk,
                    read: 0.0,
                    write: probability,
                    flush: probability,
                    bytes: None,
                })
            }
            Action::DiskFull => {
                on_disks(victims, |machine, disk| Fault::DiskFull { machine, disk })
            }
        }
    }

    /// Returns the damage that follows the crash of a machine.
    pub(crate) fn damage(&self, victim: &Victim) -> Option<Fault> {
        let Action::Corrupt { truncate, file } = *self else {
            return None;
        };
        let place = (file as usize).checked_rem(victim.files.len())?;
        let (machine, path) = (victim.name.clone(), victim.files[place].clone());
        Some(if truncate {
            Fault::TruncateFiles {
                machine,
                path,
                by: None,
            }
        } else {
            Fault::CorruptFiles {
                machine,
                path,
                bits: 3,
                bytes: None,
            }
        })
    }
}

fn on_disks(victims: &[Victim], fault: impl Fn(String, String) -> Fault) -> Vec<Fault> {
    let of = |victim: &Victim| {
        let disks = victim.disks.iter();
        Vec::from_iter(disks.map(|disk| fault(victim.name.clone(), disk.clone())))
    };
    victims.iter().flat_map(of).collect()
}

/// Forms a bridge or a ring of `servers` alone. The lab would count all machines, and might leave
/// the servers connected.
pub(crate) fn among(fault: Fault, servers: &[String]) -> Vec<Fault> {
    match fault {
        Fault::Network {
            fault: NetworkFault::Bridge { machine },
            ..
        } => {
            let mut first =
                Vec::from_iter(servers.iter().filter(|name| **name != machine).cloned());
            let second = first.split_off(first.len() / 2);
            vec![NetworkFault::BridgeBetween { first, second }.into()]
        }
        Fault::Network {
            fault: NetworkFault::MajoritiesRing,
            ..
        } => {
            let (count, majority) = (servers.len(), servers.len() / 2 + 1);
            let cuts = servers.iter().enumerate().flat_map(|(place, receiver)| {
                // Each server receives from the majority that is centred on it.
                let unheard = servers
                    .iter()
                    .cycle()
                    .skip(place + majority / 2 + 1)
                    .take(count - majority);
                one_way(
                    &Vec::from_iter(unheard.cloned()),
                    std::slice::from_ref(receiver),
                )
            });
            cuts.collect()
        }
        fault => vec![fault],
    }
}

fn one_way(senders: &[String], receivers: &[String]) -> Vec<Fault> {
    let pairs = senders
        .iter()
        .flat_map(|from| receivers.iter().map(|to| (from.clone(), to.clone())));
    pairs
        .map(|(from, to)| NetworkFault::OneWay { from, to }.into())
        .collect()
}

/// The kind and its values: `delay of 200 ms`.
impl fmt::Display for Action {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}", self.kind())?;
        let percent = |share: f64| share * 100.0;
        match *self {
            Action::OneWay { inbound: true } => write!(out, " (cannot receive)"),
            Action::OneWay { inbound: false } => write!(out, " (cannot send)"),
            Action::ClientCut { replies: true } => write!(out, " (replies are lost)"),
            Action::ClientCut { replies: false } => write!(out, " (requests are lost)"),
            Action::Delay { ms } | Action::SlowDisk { ms } => write!(out, " ({ms} ms)"),
            Action::Loss { probability: share }
            | Action::DiskErrors { probability: share }
            | Action::Cpu { limit: share } => write!(out, " ({:.0} %)", percent(share)),
            Action::ThreadPause { ms, .. } => write!(out, " (up to {ms} ms)"),
            Action::SlowLink { kbit_per_s } => write!(out, " ({kbit_per_s} kbit/s)"),
            Action::Power { stall_ms: ms @ 1.. } => write!(out, " (after a disk stall of {ms} ms)"),
            Action::Jump { seconds } => write!(out, " (jump by {seconds:+} s)"),
            Action::Strobe { seconds, every_ms } => {
                write!(out, " (jump by {seconds:+} s and back every {every_ms} ms)")
            }
            Action::Drift { ppm } => write!(out, " (drift by {ppm:+} ppm)"),
            Action::Corrupt { truncate: true, .. } => write!(out, " (truncate a file)"),
            Action::Corrupt { .. } => write!(out, " (flip bits in a file)"),
            Action::DiskLie { lie_ms } => write!(out, " ({lie_ms} ms before a power loss)"),
            _ => Ok(()),
        }
    }
}
