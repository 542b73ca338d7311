//! Registers and strings: rules, findings, small histories against every order, large simulated ones, and recorded ones.

mod custom;
mod findings;
mod large;
mod online;
mod oracle;
mod recorded;
mod rules;
mod system;

use std::path::{Path, PathBuf};

use super::*;
use crate::operations::{Builder, Event, Kind, Value};

/// A small generator of numbers, the same from the same seed.
pub(super) struct Random(pub(super) u64);

impl Random {
    pub(super) fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % bound as u64) as usize
    }
}

/// Where recorded histories are, if they are.
pub(super) fn recorded() -> Option<PathBuf> {
    let beside = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../shared/histories");
    let folder = std::env::var_os("SHARED_HISTORIES").map_or(beside, PathBuf::from);
    folder.is_dir().then_some(folder)
}

fn settings(model: DataModel, level: Level, initial: Option<Value>) -> Settings {
    Settings {
        level,
        initial,
        ..Settings::new(model)
    }
}

fn run(history: &History, settings: &Settings) -> Analysis {
    dispatch::run(history, settings, &Limits::new(&|| Duration::MAX)).unwrap()
}

fn built(events: impl IntoIterator<Item = Event>) -> History {
    let mut builder = Builder::new(HistoryLimits::default());
    for event in events {
        builder.push(event).unwrap();
    }
    builder.finish()
}

/// The events of a script such as `0 write 1; 1 fail cas [1 2]; 2 invoke read nil; 2 ok read 1 @x`. Without a type, an operation is
/// invoked and succeeds at once; with one, it is invoked first unless it is open. `@` names a key.
fn events(script: &str) -> Vec<Event> {
    let (mut events, mut open) = (Vec::new(), Vec::new());
    for line in script.split(';').map(str::trim) {
        let (line, key) = line
            .split_once(" @")
            .map_or((line, None), |(line, key)| (line, Some(Value::text(key))));
        let (process, rest) = line.split_once(' ').unwrap();
        let kinds = [Kind::Invoke, Kind::Ok, Kind::Fail, Kind::Info];
        let typed = kinds
            .into_iter()
            .find_map(|kind| Some((kind, rest.strip_prefix(kind.as_str())?.trim())));
        let (kind, rest) = typed.unwrap_or((Kind::Ok, rest));
        let parsed = history(&format!("{process} invoke {rest}"));
        let operation = &parsed.operations()[0];
        let mut push = |kind, value| {
            events.push(Event {
                index: events.len() as u64,
                time: events.len() as u64 * 10_000_000,
                process: operation.process,
                kind,
                function: operation.function,
                key: key.clone(),
                value,
                node: None,
                error: None,
            });
        };
        let is_read = matches!(operation.function, Function::Read | Function::Get);
        if !open.contains(&process) {
            push(
                Kind::Invoke,
                if is_read {
                    Value::Nil
                } else {
                    operation.given.clone()
                },
            );
            open.push(process);
        }
        if kind != Kind::Invoke {
            push(kind, operation.given.clone());
            open.retain(|other| *other != process);
        }
    }
    events
}

/// Checks a script with flags such as `sequential no-effect initial=0`.
fn checked(script: &str, flags: &str) -> Analysis {
    let mut history = built(events(script));
    let is_kv = script.contains("get ");
    let mut settings = Settings::new(if is_kv {
        DataModel::Kv
    } else {
        DataModel::Register
    });
    for flag in flags.split_whitespace() {
        match flag {
            "sequential" => settings.level = Level::Sequential,
            "no-effect" => history.failed_cas = FailedCas::NoEffect,
            "ignore-null-reads" => settings.ignores_null_reads = true,
            "unfinished" => settings.has_ended = false,
            _ => {
                let value = flag.strip_prefix("initial=").unwrap();
                settings.initial = Some(events(&format!("0 write {value}")).remove(0).value);
            }
        }
    }
    run(&history, &settings)
}
