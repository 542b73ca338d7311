//! The `[machines.NAME]` table of a topology file.

use std::{collections::BTreeMap, fmt::Display, path::PathBuf, str::FromStr};

use mvm_gateway::{Allowed, Policy};
use mvm_text::quoted;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, de::Error as _};

use super::{
    container::{ContainerTable, ImageWord},
    upgrade::UpgradeTable,
};
use crate::{
    card::CardAddress,
    container::Container,
    image::ImageKind,
    limits::{MACHINES_MAX, MEMORY_MIB_DEFAULT, SEGMENT_DEFAULT},
    machine::MachineConfig,
    provision::{FileOwner, GuestContent, GuestFile, Provision},
    route::Route,
    service::{FirstStart, ServiceSpec, ServiceStart},
};

/// The permissions of a file that sets no `mode`.
const MODE_DEFAULT: u32 = 0o644;
const MODE_MAX: u32 = 0o7777;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[serde(expecting = "a table such as { memory_mib = 512 }")]
pub(super) struct MachineTable {
    /// Makes this table a group of so many machines, NAME1 and up. Its files, units, commands and environment are then templates.
    #[serde(deserialize_with = "count")]
    #[schemars(range(min = 1, max = 250))]
    pub(super) count: Option<u8>,
    /// Memory in MiB. Default: 256, or 2048 with a container image.
    #[schemars(with = "u32", extend("default" = MEMORY_MIB_DEFAULT))]
    memory_mib: Option<u32>,
    /// The number of CPUs.
    cpus: u8,
    /// The segment number of each network interface, from eth1 upward.
    segments: Vec<u8>,
    /// Addresses by network interface, such as { eth1 = ["192.168.1.1/24"] }. They replace the default address of their family.
    #[schemars(with = "BTreeMap<String, Vec<String>>")]
    addresses: BTreeMap<String, Vec<FromString<CardAddress>>>,
    /// Routes by network interface, such as { eth1 = ["10.0.0.0/8 via 192.168.1.2", "default via 192.168.1.1"] }.
    #[schemars(with = "BTreeMap<String, Vec<String>>")]
    routes: BTreeMap<String, Vec<FromString<Route>>>,
    /// Whether the machine can reach the host's network through eth0.
    gateway: bool,
    /// "public" connects eth0 to the internet, but not to the host or to private networks. Default: "none".
    network: NetworkWord,
    /// Exceptions for network = "public", such as ["10.1.2.3", "10.1.2.4:443", "172.16.0.0/24"].
    #[schemars(with = "Vec<String>")]
    network_allow: Vec<FromString<Allowed>>,
    /// Whether the machine has a private disk at /data, kept across crashes.
    data_disk: bool,
    /// The size of the private disk in MiB; implies `data_disk`. Default: 1024; 4096 with Debian; 16384 with a container image.
    data_disk_mib: Option<u32>,
    /// More disks by size in MiB, /dev/vdb and up: empty when a run begins, kept across crashes.
    disks_mib: Vec<u32>,
    /// "minimal" or "debian", which override `image.kind`; or a container image: "postgres:17", "oci:DIR" or "archive:FILE".
    #[schemars(schema_with = "image_schema")]
    image: Option<ImageWord>,
    /// How the container image is run.
    container: Option<ContainerTable>,
    /// Packages for this machine, in addition to those of `image` if it has the same kind.
    packages: Vec<String>,
    /// Programs that the agent runs, by name.
    services: BTreeMap<String, ServiceTable>,
    /// Files by absolute path, written at every start of the machine unless they set `keep_changes`.
    #[schemars(with = "BTreeMap<String, FileTable>")]
    files: BTreeMap<String, ValidFile>,
    /// systemd units by file name.
    units: BTreeMap<String, UnitTable>,
    /// Units of packages that do not start with the machine.
    disabled_units: Vec<String>,
    /// Users to create, each with a home directory and a shell.
    users: Vec<String>,
    /// Environment variables for commands and services.
    environment: BTreeMap<String, String>,
    /// Alternative names of units, such as their names in NixOS.
    aliases: BTreeMap<String, String>,
    /// Shell commands that run only at the machine's first start, before its services and units.
    first_start: String,
    /// Absolute paths or patterns, such as "/data/*.log", that are copied out after a failure.
    collect: Vec<String>,
    /// The name of the version with which the machine begins. Default: "initial".
    version: Option<String>,
    /// Later versions, in order. Each replaces the keys that it has.
    upgrades: Vec<UpgradeTable>,
    /// Whether its files, units, commands and environment are templates. Default: true with `count`.
    pub(super) templates: Option<bool>,
}

impl Default for MachineTable {
    fn default() -> MachineTable {
        MachineTable {
            count: None,
            memory_mib: None,
            cpus: 1,
            segments: vec![SEGMENT_DEFAULT],
            addresses: BTreeMap::new(),
            routes: BTreeMap::new(),
            gateway: false,
            network: NetworkWord::None,
            network_allow: Vec::new(),
            data_disk: false,
            data_disk_mib: None,
            disks_mib: Vec::new(),
            image: None,
            container: None,
            packages: Vec::new(),
            services: BTreeMap::new(),
            files: BTreeMap::new(),
            units: BTreeMap::new(),
            disabled_units: Vec::new(),
            users: Vec::new(),
            environment: BTreeMap::new(),
            aliases: BTreeMap::new(),
            first_start: String::new(),
            collect: Vec::new(),
            version: None,
            upgrades: Vec::new(),
            templates: None,
        }
    }
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) enum KindWord {
    /// A kernel, the agent, BusyBox and bash.
    #[default]
    Minimal,
    /// Debian with systemd.
    Debian,
}

impl From<KindWord> for ImageKind {
    fn from(word: KindWord) -> ImageKind {
        match word {
            KindWord::Minimal => ImageKind::Minimal,
            KindWord::Debian => ImageKind::Debian,
        }
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[serde(expecting = "a table such as { command = [\"httpd\", \"-f\"] }")]
struct ServiceTable {
    /// The program and its arguments: a list, or a string with the quoting rules of a shell.
    #[serde(deserialize_with = "super::command::read")]
    #[schemars(extend("type" = ["array", "string"]))]
    command: Vec<String>,
    /// Replaces `command` at the machine's first start.
    #[serde(default, deserialize_with = "super::command::read")]
    #[schemars(extend("type" = ["array", "string"]))]
    first_command: Vec<String>,
    /// Environment variables, in addition to the machine's.
    #[serde(default)]
    environment: BTreeMap<String, String>,
    /// When the service starts.
    #[serde(default)]
    start: StartWord,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum StartWord {
    #[default]
    WithMachine,
    WhenAsked,
}

#[derive(PartialEq, Deserialize, JsonSchema)]
#[serde(
    variant_identifier,
    rename_all = "kebab-case",
    expecting = "`none` or `public`"
)]
enum NetworkWord {
    /// No public network.
    None,
    /// DNS, and TCP to public addresses.
    Public,
}

/// Deserializes a value, such as an address, from a string through [`FromStr`].
struct FromString<T>(T);

impl<'de, T: FromStr<Err: Display>> Deserialize<'de> for FromString<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<FromString<T>, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse::<T>().map(FromString).map_err(D::Error::custom)
    }
}

/// A [`FileTable`] that has exactly one of `text` and `host`.
#[derive(Clone, Deserialize)]
#[serde(try_from = "FileTable")]
pub(super) struct ValidFile {
    pub(super) file: GuestFile,
    pub(super) owner: Option<FileOwner>,
}

/// A file's content: a string, or a file on the host.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[serde(expecting = "a table such as { text = \"CONTENT\" } or { host = \"FILE\" }")]
pub(super) struct FileTable {
    /// The content.
    text: Option<String>,
    /// A file on the host, relative to the topology's directory.
    host: Option<PathBuf>,
    /// Permission bits in octal. Default: 0644.
    #[serde(default, deserialize_with = "mode")]
    #[schemars(with = "Option<String>")]
    mode: Option<u32>,
    /// A user, or a user and a group, such as munge:munge. Default: root.
    #[schemars(with = "Option<String>")]
    owner: Option<FromString<FileOwner>>,
    /// Whether the guest's changes survive crashes and restarts: the file is written only at the first start. Default: false.
    #[serde(default)]
    keep_changes: bool,
}

/// A unit file as a string, or as sections of settings.
#[derive(Clone, Deserialize, JsonSchema)]
#[serde(untagged)]
#[serde(
    expecting = "a unit is a string, or sections of settings such as { Service = { ExecStart = \"/bin/a\" } }, each \
                 set to a string, an integer, a boolean or a list of strings"
)]
pub(super) enum UnitTable {
    Text(String),
    Sections(BTreeMap<String, BTreeMap<String, UnitValue>>),
}

/// The value of a unit's setting; a list repeats the setting for each element.
#[derive(Clone, Deserialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum UnitValue {
    Text(String),
    Number(i64),
    Switch(bool),
    Many(Vec<String>),
}

fn image_schema(generator: &mut SchemaGenerator) -> Schema {
    let kind = generator.subschema_for::<KindWord>();
    json_schema!({ "anyOf": [kind, { "type": "string" }, { "type": "null" }] })
}

fn count<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u8>, D::Error> {
    let count = i64::deserialize(deserializer)?;
    match u8::try_from(count) {
        Ok(count) if (1..=MACHINES_MAX).contains(&count.into()) => Ok(Some(count)),
        _ => Err(D::Error::custom(format!(
            "count {count} is out of range (1 to {MACHINES_MAX})"
        ))),
    }
}

/// Parses permission bits from an octal string.
fn mode<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u32>, D::Error> {
    let text = String::deserialize(deserializer)?;
    let mode = u32::from_str_radix(&text, 8)
        .ok()
        .filter(|mode| *mode <= MODE_MAX);
    mode.map(Some).ok_or_else(|| {
        D::Error::custom(format!(
            "{} is not a file mode such as \"0644\"",
            quoted(&text)
        ))
    })
}

impl MachineTable {
    /// Converts the table into the configuration of machine `name`.
    pub(super) fn named(self, name: String) -> MachineConfig {
        let first_start = FirstStart {
            script: self.first_start,
            commands: self
                .services
                .iter()
                .filter(|(_, service)| !service.first_command.is_empty())
                .map(|(name, service)| (name.clone(), service.first_command.clone()))
                .collect(),
        };
        let services = self
            .services
            .into_iter()
            .map(|(name, service)| ServiceSpec {
                name,
                command: service.command,
                environment: service.environment,
                start: match service.start {
                    StartWord::WithMachine => ServiceStart::WithMachine,
                    StartWord::WhenAsked => ServiceStart::WhenAsked,
                },
            });
        let addresses = self.addresses.into_iter();
        let routes = self.routes.into_iter();
        let owners = self.files.iter();
        let owners = owners
            .filter_map(|(path, file)| Some((path.clone(), file.owner.clone()?)))
            .collect();
        let files = self.files.into_iter();
        let units = self.units.into_iter();
        let (kind, container) = match self.image {
            Some(ImageWord::Container(image)) => {
                (None, Some(self.container.unwrap_or_default().of(image)))
            }
            Some(ImageWord::Kind(kind)) => (Some(kind), None),
            None => (None, None),
        };
        let default_memory = container
            .as_ref()
            .map_or(MEMORY_MIB_DEFAULT, |_| Container::default_memory_mib());
        let mut config = MachineConfig {
            group: self.count.map(|_| name.clone()),
            name,
            memory_mib: self.memory_mib.unwrap_or(default_memory),
            cpus: self.cpus,
            segments: self.segments,
            addresses: addresses
                .map(|(card, list)| (card, list.into_iter().map(|item| item.0).collect()))
                .collect(),
            routes: routes
                .map(|(card, list)| (card, list.into_iter().map(|item| item.0).collect()))
                .collect(),
            is_router: false,
            gateway: self.gateway,
            public_network: None,
            container: None,
            data_disk_mib: None,
            data_disk: self.data_disk,
            disks_mib: self.disks_mib,
            services: services.collect(),
            first_start,
            image: kind,
            packages: self.packages,
            aliases: self.aliases,
            disabled_units: self.disabled_units,
            owners,
            collect: self.collect,
            version: self.version,
            upgrades: Vec::new(),
            provision: Provision {
                files: files.map(|(path, file)| (path, file.file)).collect(),
                units: units.map(|(name, unit)| (name, unit.text())).collect(),
                users: self.users,
                environment: self.environment,
            },
        };
        if let Some(container) = container {
            config = config.with_container(container);
        }
        if self.network == NetworkWord::Public {
            let allowed = self.network_allow.into_iter().map(|entry| entry.0);
            config = config.with_public_network(Policy::new(allowed.collect(), Vec::new()));
        }
        for upgrade in self.upgrades {
            upgrade.add_to(&mut config);
        }
        match self.data_disk_mib {
            Some(mib) => config.with_data_disk_mib(mib),
            None => config,
        }
    }

    /// Returns a key that has no effect without another one, and the message for it.
    pub(super) fn ineffective_key(&self) -> Option<(&'static str, &'static str)> {
        let is_container = matches!(self.image, Some(ImageWord::Container(_)));
        if self.container.is_some() && !is_container {
            let problem = "this key needs a container image, such as image = \"postgres:17\"";
            Some(("container", problem))
        } else if !is_container && self.upgrades.iter().any(UpgradeTable::needs_container) {
            let problem = "image and container need a machine that begins with a container image";
            Some(("upgrades", problem))
        } else if !self.network_allow.is_empty() && self.network != NetworkWord::Public {
            Some(("network_allow", "this key needs network = \"public\""))
        } else if self.services.values().any(|service| {
            !service.first_command.is_empty() && matches!(service.start, StartWord::WhenAsked)
        }) {
            Some(("services", "first_command needs start = \"with-machine\""))
        } else {
            None
        }
    }
}

impl TryFrom<FileTable> for ValidFile {
    type Error = &'static str;

    fn try_from(file: FileTable) -> Result<ValidFile, &'static str> {
        let content = match (file.text, file.host) {
            (Some(text), None) => GuestContent::Text(text),
            (None, Some(path)) => GuestContent::Host(path),
            (Some(_), Some(_)) | (None, None) => {
                return Err("a file must have either `text` or `host`");
            }
        };

        Ok(ValidFile {
            file: GuestFile {
                content,
                mode: file.mode.unwrap_or(MODE_DEFAULT),
                keep_changes: file.keep_changes,
            },
            owner: file.owner.map(|owner| owner.0),
        })
    }
}

impl UnitTable {
    /// Renders the unit file.
    pub(super) fn text(self) -> String {
        let sections = match self {
            UnitTable::Text(text) => return text,
            UnitTable::Sections(sections) => sections,
        };
        let mut text = String::new();
        for (section, settings) in sections {
            text.push_str(&format!("[{section}]\n"));
            for (key, value) in settings {
                for value in value.words() {
                    text.push_str(&format!("{key}={value}\n"));
                }
            }
        }
        text
    }
}

impl UnitValue {
    fn words(self) -> Vec<String> {
        match self {
            UnitValue::Text(text) => vec![text],
            UnitValue::Number(number) => vec![number.to_string()],
            UnitValue::Switch(true) => vec!["yes".to_owned()],
            UnitValue::Switch(false) => vec!["no".to_owned()],
            UnitValue::Many(words) => words,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_told_as_tables_too() {
        let unit: UnitTable = toml::from_str(
            "[Unit]\nAfter = [\"a.service\", \"b.service\"]\n[Service]\nExecStart = \"/bin/a\"\nPrivateTmp = true\nNice = 5\n",
        )
        .unwrap();
        // Sections are sorted by name; systemd ignores their order.
        assert_eq!(
            unit.text(),
            "[Service]\nExecStart=/bin/a\nNice=5\nPrivateTmp=yes\n[Unit]\nAfter=a.service\nAfter=b.service\n"
        );
    }
}
