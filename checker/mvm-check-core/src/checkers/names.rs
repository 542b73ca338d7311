//! The names that Jepsen, Knossos, Elle, elle-cli and Maelstrom have for our models and levels.

use mvm_text::{listed, quoted};

use super::{DataModel, Level, Settings};

/// Other names of models, with the level that their checker checks.
const MODELS: [(&str, DataModel, Level); 25] = [
    ("cas-register", DataModel::Register, Level::Linearizable),
    (
        "linearizable-register",
        DataModel::Register,
        Level::Linearizable,
    ),
    ("knossos-register", DataModel::Register, Level::Linearizable),
    (
        "knossos-cas-register",
        DataModel::Register,
        Level::Linearizable,
    ),
    ("lin-kv", DataModel::Register, Level::Linearizable),
    ("list-append", DataModel::Append, Level::Linearizable),
    ("elle-list-append", DataModel::Append, Level::Linearizable),
    ("txn-list-append", DataModel::Append, Level::Linearizable),
    ("wr", DataModel::RwRegister, Level::Linearizable),
    (
        "elle-rw-register",
        DataModel::RwRegister,
        Level::Linearizable,
    ),
    (
        "txn-rw-register",
        DataModel::RwRegister,
        Level::Linearizable,
    ),
    ("long-fork", DataModel::RwRegister, Level::SnapshotIsolation),
    ("set-full", DataModel::Set, Level::Eventual),
    ("jepsen-set", DataModel::Set, Level::Eventual),
    ("jepsen-set-full", DataModel::Set, Level::Eventual),
    ("g-set", DataModel::Set, Level::Eventual),
    ("broadcast", DataModel::Set, Level::Eventual),
    ("unordered-queue", DataModel::Queue, Level::Linearizable),
    ("total-queue", DataModel::Queue, Level::Linearizable),
    ("knossos-mutex", DataModel::Mutex, Level::Linearizable),
    ("jepsen-bank", DataModel::Bank, Level::SnapshotIsolation),
    ("jepsen-counter", DataModel::Counter, Level::Linearizable),
    ("g-counter", DataModel::Counter, Level::Eventual),
    ("pn-counter", DataModel::Counter, Level::Eventual),
    ("kafka", DataModel::Stream, Level::Sequential),
];

/// The checkers of these names allow an element to come twice.
const AT_LEAST_ONCE: [&str; 4] = ["total-queue", "jepsen-set", "g-set", "broadcast"];

const LEVELS: [(&str, Level); 2] = [
    ("strict-serializable", Level::Linearizable),
    ("strong-serializable", Level::Linearizable),
];

/// A name that no model or level has. It suggests none: the most similar name is often that of a weaker check.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NameError {
    /// Of a model.
    #[error("{} is not a model; the models are {}", quoted(.0), listed(built_in()))]
    Model(String),
    /// Of a level.
    #[error(
        "{} is not a consistency level; from the strongest to the weakest, they are strict-serializable or {}",
        quoted(.0),
        listed(Level::NAMES)
    )]
    Level(String),
}

fn built_in() -> impl Iterator<Item = &'static DataModel> {
    DataModel::ALL.iter().filter(|it| **it != DataModel::Custom)
}

impl Settings {
    /// The settings that a model's name stands for. The name of another tool's checker brings that checker's level along.
    pub fn named(name: &str) -> Result<Settings, NameError> {
        let own = built_in().find(|model| model.to_string() == name);
        let other = MODELS.iter().find(|(alias, ..)| *alias == name);
        match (own, other) {
            (Some(model), _) => Ok(Settings::new(*model)),
            (None, Some(&(_, model, level))) => Ok(Settings {
                level,
                at_least_once: AT_LEAST_ONCE.contains(&name),
                follows_jepsen: matches!(name, "kafka" | "total-queue"),
                ..Settings::new(model)
            }),
            (None, None) => Err(NameError::Model(name.to_owned())),
        }
    }
}

impl Level {
    /// The level of a name.
    pub fn named(name: &str) -> Result<Level, NameError> {
        let own = Level::ALL.iter().find(|level| level.to_string() == name);
        let other = LEVELS.iter().find(|(alias, _)| *alias == name);
        let level = own.or(other.map(|(_, level)| level));
        level
            .copied()
            .ok_or_else(|| NameError::Level(name.to_owned()))
    }
}
