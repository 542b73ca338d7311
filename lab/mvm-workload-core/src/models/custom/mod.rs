//! A user's model: a Python file that draws the operations, and says what they do unless a program
//! checks the history.

mod file;
mod interpreter;
mod output;
mod program;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::AssertUnwindSafe,
    path::Path,
    sync::Arc,
};

use mvm_check_core::{
    checkers::{
        DataModel, Settings,
        custom::{CustomChecker, CustomModel as _},
    },
    operations::{Function, Kind, Value},
};
use mvm_text::quoted;
use mvm_topology::ClientSection;
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value as Json;

pub(crate) use self::file::ModelFile;
use self::interpreter::Interpreter;
pub use self::program::CheckerCommand;
use super::{Keys, Model, Verb};
use crate::{
    generator::{Generator, Invocation},
    protocol::{self, value_of},
};

const NAME_BYTES_MAX: usize = 40;
const OPERATIONS_MAX: usize = 100;

/// Returns the settings for `--model`: a built-in model's name, or a Python file, which this runs.
///
/// # Errors
///
/// With a message, if there is no such model, or its file does not load.
pub fn settings_of(model: &str) -> Result<Settings, String> {
    let path = Path::new(model);
    if path
        .extension()
        .is_some_and(|it| it.eq_ignore_ascii_case("py"))
    {
        return Ok(CustomChecker::Model(Arc::new(ModelFile::load(path)?)).settings());
    }
    Settings::named(model).map_err(|error| error.to_string())
}

/// The descriptor without a file, which has no operations.
pub(super) fn model() -> Model {
    Model {
        observe,
        finals,
        infers_reads: true,
        ..Model::new(DataModel::Custom, &[], |generator, _| {
            let key = has_keys(generator).then(|| generator.use_key());
            draw(generator, key, false)
        })
    }
}

/// Returns the descriptor of a workload's file, after running its model alone.
pub(super) fn load(section: &ClientSection) -> Result<Model, String> {
    let path = section.model.as_ref().ok_or("the workload has none")?;
    let file = Arc::new(ModelFile::load(&section.folder.join(path))?);
    let drawn: BTreeMap<String, bool> = file.interpreter()?.0.ask(["survey"])?;
    let checker = match section.checker.is_empty() {
        true => CustomChecker::Model(file.clone()),
        false => CustomChecker::Program(Arc::new(CheckerCommand {
            words: section.checker.clone(),
            folder: section.folder.clone(),
        })),
    };
    check_operations(&file, &drawn, &checker)?;
    let verb = |(name, only_reads): (&String, &bool)| Verb {
        function: match only_reads {
            true => Function::Read,
            false => Function::Write,
        },
        name: interned(name),
    };
    let read: super::Draw = |generator, _| {
        let key = has_keys(generator).then(|| generator.key_to_read());
        draw(generator, key, true)
    };
    Ok(Model {
        operations: drawn.iter().map(verb).collect(),
        keys: Keys {
            unknown_max: 2,
            ..Keys::of(file.outline.keys, 200)
        },
        draw_read: drawn.values().any(|only_reads| *only_reads).then_some(read),
        custom: Some((file, checker)),
        ..model()
    })
}

/// Refuses a model whose `draw` and methods disagree, which would leave something untested.
fn check_operations(
    file: &ModelFile,
    drawn: &BTreeMap<String, bool>,
    checker: &CustomChecker,
) -> Result<(), String> {
    let draws = |name, problem| format!("{}: draw returns {}, {problem}", file.path, quoted(name));
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "_-".contains(letter);
    for name in drawn.keys() {
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.chars().all(is_plain) {
            return Err(draws(
                name,
                "but a name has 1 to 40 letters, digits, - and _",
            ));
        } else if protocol::CONTROL_OPERATIONS.contains(&name.as_str()) {
            return Err(draws(
                name,
                "which is a control operation of clients; rename it",
            ));
        } else if matches!(checker, CustomChecker::Model(_)) && file.place_of(name).is_none() {
            return Err(draws(name, "and the model has no such method"));
        }
    }
    let is_drawn = |method: &String| drawn.keys().any(|name| name.replace('-', "_") == *method);
    if let Some((method, line)) = file.outline.lines.iter().find(|it| !is_drawn(it.0)) {
        return Err(format!(
            "{}:{line}: draw never returns {}; if it is no operation, begin its name with _",
            file.path,
            quoted(method)
        ));
    }
    let problem = match drawn.len() {
        _ if drawn.values().all(|only_reads| *only_reads) => {
            "no operation changes the state; set its attributes in __init__, and not on the class"
        }
        ..=OPERATIONS_MAX => return Ok(()),
        _ => "draw returns more than 100 names; put arguments into the value",
    };
    Err(format!("{}: {problem}", file.path))
}

/// Keeps each name for the life of the process, as those of built-in operations are.
fn interned(name: &str) -> &'static str {
    static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut names = NAMES.lock();
    let name = (names.get(name).copied()).unwrap_or_else(|| name.to_owned().leak());
    names.insert(name);
    name
}

/// The process that draws for one generator. It starts at the first request.
// The released generator is unwind safe.
#[derive(Default)]
pub(crate) struct Drawer(AssertUnwindSafe<Mutex<Option<Result<Interpreter, String>>>>);

impl Drawer {
    /// Returns the first error of the model, after which nothing is drawn.
    pub(crate) fn error(&self) -> Option<String> {
        self.0.lock().as_ref()?.as_ref().err().cloned()
    }

    fn fail(&self, error: String) {
        *self.0.lock() = Some(Err(error));
    }
}

/// Blocks, so that a deterministic run takes no virtual time for it.
fn ask<T: DeserializeOwned>(generator: &Generator, request: impl Serialize) -> Option<T> {
    let (file, _) = generator.model.custom.as_ref()?;
    let start = || {
        let (mut interpreter, _) = file.interpreter()?;
        let reads = generator.model.operations.iter();
        let reads = reads.filter(|verb| verb.function == Function::Read);
        interpreter.ask::<()>(("prepare", Vec::from_iter(reads.map(|verb| verb.name))))?;
        Ok(interpreter)
    };
    let mut process = generator.drawer.0.lock();
    let response = process
        .get_or_insert_with(start)
        .as_mut()
        .ok()?
        .ask(request);
    drop(process);
    response.map_err(|error| generator.drawer.fail(error)).ok()
}

fn has_keys(generator: &Generator) -> bool {
    generator.model.keys.usual > 0
}

fn draw(generator: &mut Generator, key: Option<Value>, only_reads: bool) -> Option<Invocation> {
    let seed = generator.random.u64(..);
    let drawn: Option<_> = ask(generator, ("draw", &key, seed, only_reads))?;
    invocation(generator, key, drawn?)
}

fn invocation(
    generator: &Generator,
    key: Option<Value>,
    (name, value): (String, Json),
) -> Option<Invocation> {
    let (file, _) = generator.model.custom.as_ref()?;
    let verb = generator.model.operations.iter().find(|it| it.name == name);
    if verb.is_none() {
        generator.drawer.fail(format!(
            "{}: draw returns {}, which it never did when the model ran alone; draw it more often",
            file.path,
            quoted(name)
        ));
    }
    Some(Invocation::new(*verb?, key, value_of(&value)))
}

fn observe(generator: &mut Generator, _: usize, call: &Invocation, end: Kind, result: &Value) {
    if end == Kind::Ok {
        _ = ask::<()>(
            generator,
            ("observe", &call.key, call.name, &call.value, result),
        );
    }
}

fn finals(generator: &Generator) -> Vec<Invocation> {
    let keys = match has_keys(generator) {
        true => generator.all_keys().map(Some).collect(),
        false => vec![None],
    };
    let of_key = |key: Option<Value>| {
        let drawn: Vec<_> = ask(generator, ("finals", &key)).unwrap_or_default();
        (drawn.into_iter()).filter_map(move |it| invocation(generator, key.clone(), it))
    };
    keys.into_iter().flat_map(of_key).collect()
}
