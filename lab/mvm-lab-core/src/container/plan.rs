//! Merges an image's configuration with the topology's overrides, following Docker's rules.

use std::{collections::BTreeMap, path::Path, time::Duration};

use mvm_agent::container::{Mount, Plan, Process, Source};
use mvm_machine_core::cache::ContentKey;
use mvm_oci::Config;
use mvm_text::quoted;
use mvm_topology::{Container, Content, MachineConfig};

const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const STOP_GRACE: Duration = Duration::from_secs(10);
/// Docker's defaults.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
const START_INTERVAL: Duration = Duration::from_secs(5);
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);
const CHECK_RETRIES: u32 = 3;
/// The standard signals in the order of their numbers, from 1.
const SIGNALS: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP TSTP TTIN TTOU URG \
                       XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";
const SIGRTMIN: i32 = 34;
const SIGRTMAX: i32 = 64;

/// A health check with all defaults applied.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct HealthCheck {
    pub(crate) command: Vec<String>,
    pub(crate) interval: Duration,
    /// Until a check passes within this time after the start, `start_interval` applies.
    pub(crate) start_period: Duration,
    pub(crate) start_interval: Duration,
    pub(crate) timeout: Duration,
    /// The number of consecutive failures that make the container unhealthy.
    pub(crate) retries: u32,
}

impl HealthCheck {
    /// Returns the time after which Docker marks a container unhealthy if all checks fail at once.
    pub(crate) fn allowed(&self) -> Duration {
        self.interval
            .saturating_mul(self.retries)
            .saturating_add(self.start_period)
    }
}

/// Builds the agent's plan for the container, or explains why the image cannot run.
pub(crate) fn plan(
    machine: &MachineConfig,
    container: &Container,
    image: &Config,
) -> Result<Plan, String> {
    let command = command(container, image);
    if command.is_empty() {
        return Err(format!(
            "the image {} has neither an entrypoint nor a command; give it a command",
            container.image
        ));
    }
    let signal = container
        .stop_signal
        .as_ref()
        .or(image.stop_signal.as_ref())
        .map_or("TERM", String::as_str);
    let directory = container
        .working_dir
        .as_ref()
        .filter(|directory| !directory.is_empty());
    Ok(Plan {
        entrypoint: Process {
            command,
            environment: environment(machine, container, image),
            user: container
                .user
                .clone()
                .filter(|user| !user.is_empty())
                .unwrap_or_else(|| image.user.clone()),
            groups: container.groups.clone(),
            directory: absolute(directory.unwrap_or(&image.working_dir)),
        },
        options: container.options.clone(),
        mounts: mounts(container, image),
        stop_signal: signal_number(signal)
            .ok_or_else(|| format!("its stop signal {} is not a signal", quoted(signal)))?,
        stop_grace: stop_grace(container),
        has_shared_folder: !container.lacks_shared_folder,
        has_sdk: !container.lacks_sdk,
        has_resolver: has_resolver(machine, container, image),
        records: Vec::new(),
        renews_copies: false,
    })
}

/// Returns whether the agent runs a DNS server. It does not if a gateway provides DNS, or if the
/// container needs port 53 itself.
pub(crate) fn has_resolver(machine: &MachineConfig, container: &Container, image: &Config) -> bool {
    let is_dns = |port: &String| port.split('/').next() == Some("53");
    !machine.has_uplink()
        && container.ports.iter().all(|port| port.number != 53)
        && !image.exposed_ports.iter().any(is_dns)
}

pub(crate) fn command(container: &Container, image: &Config) -> Vec<String> {
    let (entrypoint, command) = match &container.entrypoint {
        // `entrypoint: [""]` removes it.
        Some(own) => (if own == &[""] { &[][..] } else { own }, &[][..]),
        None => (&image.entrypoint[..], &image.cmd[..]),
    };
    [entrypoint, container.command.as_deref().unwrap_or(command)].concat()
}

pub(crate) fn stop_grace(container: &Container) -> Duration {
    container.stop_grace.unwrap_or(STOP_GRACE)
}

pub(crate) fn check(container: &Container, image: &Config) -> Option<HealthCheck> {
    let (own, image_check) = (&container.health, image.healthcheck.as_ref());
    let command = own
        .command
        .as_ref()
        .or(image_check.map(|check| &check.command))?;
    let is_set = |time: &Duration| !time.is_zero();
    let interval = own
        .interval
        .filter(is_set)
        .or(image_check.and_then(|check| check.interval))
        .unwrap_or(CHECK_INTERVAL);
    let retries = own
        .retries
        .filter(|count| *count > 0)
        .or(image_check.and_then(|check| check.retries));
    let start_period = own
        .start_period
        .or(image_check.and_then(|check| check.start_period));
    let start_interval = own
        .start_interval
        .filter(is_set)
        .or(image_check.and_then(|check| check.start_interval));
    (!command.is_empty()).then(|| HealthCheck {
        start_period: start_period.unwrap_or_default(),
        start_interval: start_interval.unwrap_or(START_INTERVAL),
        command: command.clone(),
        interval,
        timeout: own
            .timeout
            .filter(is_set)
            .or(image_check.and_then(|check| check.timeout))
            .unwrap_or(CHECK_TIMEOUT),
        retries: retries.unwrap_or(CHECK_RETRIES),
    })
}

fn environment(
    machine: &MachineConfig,
    container: &Container,
    image: &Config,
) -> BTreeMap<String, String> {
    let hostname = container.hostname.as_ref().unwrap_or(&machine.name);
    let defaults = [("PATH", PATH), ("HOSTNAME", hostname)].into_iter();
    let of_tests = (!container.lacks_sdk).then_some(("PYTHONUNBUFFERED", "1"));
    let variables = defaults.chain(of_tests).chain(
        image
            .env
            .iter()
            .filter_map(|variable| variable.split_once('=')),
    );
    let mut all =
        BTreeMap::from_iter(variables.map(|(name, value)| (name.to_owned(), value.to_owned())));
    all.extend(machine.provision.environment.clone());
    for (name, value) in container.environment.clone() {
        match value {
            Some(value) => all.insert(name, value),
            None => all.remove(&name),
        };
    }
    all
}

fn mounts(container: &Container, image: &Config) -> Vec<Mount> {
    let mut all = container.mounts.clone();
    for target in image.volumes.iter().map(|target| absolute(target)) {
        if target != "/" && all.iter().all(|mount| absolute(&mount.target) != target) {
            let content = Content::Volume {
                name: None,
                is_empty: false,
            };
            all.push(mvm_topology::Mount {
                target,
                read_only: false,
                content,
            });
        }
    }
    let convert = |mount: &mvm_topology::Mount| Mount {
        target: absolute(&mount.target),
        read_only: mount.read_only,
        source: shared_source(container, mount).unwrap_or_else(|| match mount.content {
            Content::Volume { is_empty, .. } => Source::Volume {
                key: key(container, mount),
                is_empty,
            },
            Content::Host(_) | Content::NewFolder(_) => Source::Copy {
                key: key(container, mount),
                owner: None,
            },
            Content::Text { owner, .. } => Source::Copy {
                key: key(container, mount),
                owner: Some(owner),
            },
            Content::Memory { bytes, mode } => Source::Memory { bytes, mode },
        }),
    };
    let mut mounts = Vec::from_iter(all.iter().map(convert));
    mounts.sort_by_key(|mount| Path::new(&mount.target).components().count());
    mounts
}

fn shared_source(container: &Container, mount: &mvm_topology::Mount) -> Option<Source> {
    let shared = container.shared_mounts.get(&mount.target)?;
    Some(Source::Shared {
        path: shared.path.clone(),
        is_filled: matches!(
            mount.content,
            Content::Volume {
                is_empty: false,
                ..
            }
        ),
        copy: shared.is_copy.then(|| key(container, mount)),
    })
}

/// Names a mount's folder on the private disk.
pub(crate) fn key(container: &Container, mount: &mvm_topology::Mount) -> String {
    let key = match &mount.content {
        Content::Volume {
            name: Some(name), ..
        } => ContentKey::of("volume").text(name),
        // A deterministic run must not depend on the test's path on the host.
        Content::Host(_) | Content::NewFolder(_) if mvm_clock::is_simulated() => {
            let mut mounts = container.mounts.iter();
            let first = mounts.find(|first| first.content == mount.content);
            ContentKey::of("copy").text(&first.unwrap_or(mount).target)
        }
        Content::Host(path) | Content::NewFolder(path) => {
            ContentKey::of("copy").text(&path.to_string_lossy())
        }
        Content::Volume { name: None, .. } | Content::Text { .. } | Content::Memory { .. } => {
            ContentKey::of("target").text(&mount.target)
        }
    };
    key.finish().short().to_owned()
}

/// Makes a path in the image absolute, and removes trailing slashes.
pub(crate) fn absolute(path: &str) -> String {
    format!("/{}", path.trim_matches('/'))
}

/// Parses a signal such as `SIGTERM`, `term`, `15` or `SIGRTMIN+3`.
fn signal_number(name: &str) -> Option<i32> {
    let name = name.to_ascii_uppercase();
    let name = name.trim_start_matches("SIG");
    let offset = |text: &str| {
        if text.is_empty() {
            Some(0)
        } else {
            text.parse::<i8>().ok().map(i32::from)
        }
    };
    let number = match (name.strip_prefix("RTMIN"), name.strip_prefix("RTMAX")) {
        (Some(text), _) => SIGRTMIN + offset(text)?,
        (_, Some(text)) => SIGRTMAX + offset(text)?,
        _ => SIGNALS
            .split(' ')
            .zip(1..)
            .find(|(known, _)| *known == name)
            .map(|(_, number)| number)
            .or(name.parse().ok())?,
    };
    (1..=SIGRTMAX).contains(&number).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn an_own_entrypoint_drops_the_command_of_the_image() {
        let mut image = Config::default();
        (image.entrypoint, image.cmd) = (words("entry"), words("serve -v"));
        for (entrypoint, given, expected) in [
            (None, None, "entry serve -v"),
            (None, Some("check"), "entry check"),
            (None, Some(""), "entry"),
            (Some("sh"), None, "sh"),
            (Some(""), Some("ls /"), "ls /"),
        ] {
            let container = Container {
                entrypoint: entrypoint.map(words),
                command: given.map(words),
                ..Container::new("x")
            };
            assert_eq!(command(&container, &image), words(expected));
        }
    }

    #[test]
    fn signals_are_read_as_images_write_them() {
        let read = [
            "SIGINT",
            "quit",
            "15",
            "SIGRTMIN+3",
            "SIGWINCH",
            "SIGSYS",
            "SIGNAL",
            "0",
            "RTMAX+1",
        ]
        .map(signal_number);
        assert_eq!(
            read,
            [
                Some(2),
                Some(3),
                Some(15),
                Some(37),
                Some(28),
                Some(31),
                None,
                None,
                None
            ]
        );
    }
}
