//! A user's model as a file, which is read once.

use std::{collections::BTreeMap, path::Path};

use mvm_check_core::checkers::custom::{CustomModel, Specification};
use mvm_text::quoted;
use serde::Deserialize;

use super::interpreter::Interpreter;

/// A model in Python.
#[derive(Debug)]
pub(crate) struct ModelFile {
    pub(super) path: String,
    source: String,
    pub(super) outline: Outline,
}

/// The response to `load`.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Outline {
    /// The number of objects in use at a time; 0 if the model has no keys.
    pub(super) keys: u8,
    /// The line of each method.
    pub(super) lines: BTreeMap<String, u32>,
}

impl ModelFile {
    /// Reads the file, and runs its top level. The error has the file and the line.
    pub(super) fn load(path: &Path) -> Result<ModelFile, String> {
        let source = mvm_text::read(path)
            .map_err(|error| format!("could not read {}: {error}", quoted(path.display())))?;
        let mut file = ModelFile {
            path: path.display().to_string(),
            source,
            outline: Outline::default(),
        };
        (_, file.outline) = file.interpreter()?;
        Ok(file)
    }

    pub(super) fn interpreter(&self) -> Result<(Interpreter, Outline), String> {
        let mut interpreter = Interpreter::start(&self.path)?;
        let outline = interpreter.ask(("load", &self.path, &self.source))?;
        Ok((interpreter, outline))
    }
}

impl CustomModel for ModelFile {
    fn has_keys(&self) -> bool {
        self.outline.keys > 0
    }

    fn place_of(&self, name: &str) -> Option<String> {
        let line = self.outline.lines.get(&name.replace('-', "_"))?;
        Some(format!("{}:{line}", self.path))
    }

    fn start(&self) -> Result<Box<dyn Specification>, String> {
        Ok(Box::new(self.interpreter()?.0))
    }
}
