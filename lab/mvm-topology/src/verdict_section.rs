//! The syntax of the section `[verdict]`. Its meaning is in `verdict.rs`.

use std::{borrow::Cow, collections::BTreeMap, fmt};

use mvm_text::quoted;
use mvm_verdict::{Code, MANUAL_PAGE};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{Error, MapAccess, SeqAccess, Visitor},
};

use crate::suggestion::nearest;

/// Rules that allow or deny codes of evidence.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(
    default,
    deny_unknown_fields,
    expecting = "a table with `allow` or `deny`"
)]
#[schemars(rename = "VerdictTable")]
pub struct VerdictSection {
    /// Codes that are only remarks.
    pub(crate) allow: CodeTable,
    /// Codes that fail the test.
    pub(crate) deny: CodeTable,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct CodeTable(BTreeMap<Code, RuleNames>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(
    untagged,
    expecting = "expected true, false, a name or a list of names"
)]
enum RuleNames {
    /// Whether the rule applies everywhere, or nowhere.
    All(bool),
    /// A machine, group, service, property or other subject.
    One(String),
    /// Several names.
    List(Vec<String>),
}

impl CodeTable {
    /// Returns each code with each of its names. `None` stands for all.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (Code, Option<&str>)> {
        self.0.iter().flat_map(|(code, names)| {
            let names = match names {
                RuleNames::All(false) => Vec::new(),
                RuleNames::All(true) => vec![None],
                RuleNames::One(name) => vec![Some(name.as_str())],
                RuleNames::List(names) => names.iter().map(|name| Some(name.as_str())).collect(),
            };
            names.into_iter().map(|name| (*code, name))
        })
    }
}

/// A code that rules can change.
#[derive(Deserialize)]
#[serde(try_from = "String")]
struct CodeKey(Code);

impl TryFrom<String> for CodeKey {
    type Error = String;

    fn try_from(word: String) -> Result<CodeKey, String> {
        match Code::named(&word.replace('_', "-")) {
            Some(code) if code.is_configurable() => Ok(CodeKey(code)),
            Some(code) => Err(format!(
                "{code} cannot be allowed or denied; its remedy: {}",
                code.remedy()
            )),
            None => {
                let hint = match nearest(&word, Code::ALL.iter().map(|code| code.name())) {
                    Some(code) => format!("did you mean {}?", quoted(code)),
                    None => format!("see {MANUAL_PAGE}"),
                };
                Err(format!("there is no code {}; {hint}", quoted(word)))
            }
        }
    }
}

impl<'de> Deserialize<'de> for CodeTable {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<CodeTable, D::Error> {
        deserializer.deserialize_any(CodeTable::default())
    }
}

// An untagged enum would lose the position and the text of an error in a code.
impl<'de> Visitor<'de> for CodeTable {
    type Value = CodeTable;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a list of codes, or a table of names by code")
    }

    fn visit_str<E: Error>(mut self, word: &str) -> Result<CodeTable, E> {
        let CodeKey(code) = word.to_owned().try_into().map_err(E::custom)?;
        self.0.insert(code, RuleNames::All(true));
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<CodeTable, A::Error> {
        while let Some(CodeKey(code)) = list.next_element()? {
            self.0.insert(code, RuleNames::All(true));
        }
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut table: A) -> Result<CodeTable, A::Error> {
        while let Some((CodeKey(code), names)) = table.next_entry()? {
            if self.0.insert(code, names).is_some() {
                return Err(Error::custom(format!("{code} is given in two spellings")));
            }
        }
        Ok(self)
    }
}

impl JsonSchema for CodeTable {
    fn schema_name() -> Cow<'static, str> {
        "CodeTable".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let codes = Code::ALL.iter().filter(|code| code.is_configurable());
        let keys = BTreeMap::from_iter(codes.map(|code| {
            let mut names = generator.subschema_for::<RuleNames>();
            names.insert("description".to_owned(), code.cause().into());
            (code.name(), names)
        }));
        json_schema!({
            "type": ["object", "array", "string"],
            "items": { "enum": Vec::from_iter(keys.keys()) },
            "properties": keys,
            "additionalProperties": false,
        })
    }
}
