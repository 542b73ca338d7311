//! The part of an image's configuration that says how to run it.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

/// How to run an image. Absent values are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    /// The start of the command line.
    pub entrypoint: Vec<String>,
    /// The default for the rest of the command line.
    pub cmd: Vec<String>,
    /// Variables as `NAME=VALUE`.
    pub env: Vec<String>,
    /// `USER` or `USER:GROUP`, as names or numbers.
    pub user: String,
    /// The working directory.
    pub working_dir: String,
    /// Paths of volumes, sorted.
    pub volumes: Vec<String>,
    /// Ports such as `5432/tcp`, sorted as strings.
    pub exposed_ports: Vec<String>,
    /// The signal that stops the entrypoint, as the image spells it.
    pub stop_signal: Option<String>,
    /// The health check, unless there is none or it is disabled.
    pub healthcheck: Option<Healthcheck>,
}

/// The health check of an image. `None` stands for the runtime's default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Healthcheck {
    /// The program and its arguments. A shell command already has the image's shell in front.
    pub command: Vec<String>,
    /// The time between checks.
    pub interval: Option<Duration>,
    /// The time limit of one check.
    pub timeout: Option<Duration>,
    /// The time after the start in which failures do not count.
    pub start_period: Option<Duration>,
    /// The time between checks in the start period.
    pub start_interval: Option<Duration>,
    /// The number of consecutive failures that make the container unhealthy.
    pub retries: Option<u32>,
}

/// The JSON form, in which every value may be null.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RawConfig {
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    env: Option<Vec<String>>,
    user: Option<String>,
    working_dir: Option<String>,
    volumes: Option<BTreeMap<String, IgnoredAny>>,
    exposed_ports: Option<BTreeMap<String, IgnoredAny>>,
    stop_signal: Option<String>,
    healthcheck: Option<RawHealthcheck>,
    shell: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RawHealthcheck {
    test: Option<Vec<String>>,
    interval: Option<i64>,
    timeout: Option<i64>,
    start_period: Option<i64>,
    start_interval: Option<i64>,
    retries: Option<i64>,
}

impl From<RawConfig> for Config {
    fn from(raw: RawConfig) -> Self {
        let keys = |map: Option<BTreeMap<String, _>>| map.unwrap_or_default().into_keys().collect();
        Self {
            entrypoint: raw.entrypoint.unwrap_or_default(),
            cmd: raw.cmd.unwrap_or_default(),
            env: raw.env.unwrap_or_default(),
            user: raw.user.unwrap_or_default(),
            working_dir: raw.working_dir.unwrap_or_default(),
            volumes: keys(raw.volumes),
            exposed_ports: keys(raw.exposed_ports),
            stop_signal: raw.stop_signal.filter(|signal| !signal.is_empty()),
            healthcheck: raw
                .healthcheck
                .and_then(|check| healthcheck(check, raw.shell)),
        }
    }
}

fn healthcheck(raw: RawHealthcheck, shell: Option<Vec<String>>) -> Option<Healthcheck> {
    let test = raw.test?;
    let (kind, words) = test.split_first().filter(|(_, words)| !words.is_empty())?;
    let mut command = match kind.as_str() {
        "CMD" => Vec::new(),
        "CMD-SHELL" => shell
            .filter(|shell| !shell.is_empty())
            .unwrap_or_else(|| vec!["/bin/sh".into(), "-c".into()]),
        // `NONE`. Docker treats unknown kinds the same way.
        _ => return None,
    };
    command.extend_from_slice(words);
    let positive = |number: Option<i64>| u64::try_from(number?).ok().filter(|&number| number > 0);
    let duration = |nanoseconds| positive(nanoseconds).map(Duration::from_nanos);
    Some(Healthcheck {
        command,
        interval: duration(raw.interval),
        timeout: duration(raw.timeout),
        start_period: duration(raw.start_period),
        start_interval: duration(raw.start_interval),
        retries: positive(raw.retries).map(|retries| retries.try_into().unwrap_or(u32::MAX)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(json: &str) -> Config {
        serde_json::from_str::<RawConfig>(json).unwrap().into()
    }

    #[test]
    fn nulls_are_absent_values() {
        let json = r#"{"Cmd":null,"Env":null,"User":null,"Volumes":null,"StopSignal":"","Healthcheck":{"Test":["NONE"]}}"#;
        assert_eq!(parse(json), Config::default());
    }

    #[test]
    fn health_checks_become_command_lines() {
        let check = |json| parse(json).healthcheck.unwrap();
        let found = check(
            r#"{"Healthcheck":{"Test":["CMD-SHELL","a b"],"Interval":5000000000,"Timeout":0,"Retries":2}}"#,
        );
        assert_eq!(found.command, ["/bin/sh", "-c", "a b"]);
        assert_eq!(
            (found.interval, found.timeout, found.retries),
            (Some(Duration::from_secs(5)), None, Some(2))
        );
        assert_eq!(
            check(r#"{"Shell":["bash","-ec"],"Healthcheck":{"Test":["CMD-SHELL","a"]}}"#).command,
            ["bash", "-ec", "a"]
        );
        assert_eq!(
            check(r#"{"Healthcheck":{"Test":["CMD","a","b"]}}"#).command,
            ["a", "b"]
        );
    }
}
