//! The kinds of faults that workloads inject, and how topologies and flags choose among them.

use std::{
    collections::BTreeSet,
    fmt,
    str::FromStr,
    sync::{Mutex, PoisonError},
};

use mvm_text::{listed, quoted};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

macro_rules! kinds {
    ($($(#[doc = $about:literal])+ $variant:ident = $name:literal,)*) => {
        /// A kind of fault that a workload injects.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, JsonSchema)]
        pub enum NemesisKind {
            $($(#[doc = $about])+ #[serde(rename = $name)] $variant,)*
            /// An operation that a topology or a client declares.
            #[serde(skip)]
            Operation(OperationName),
        }

        impl NemesisKind {
            /// Every kind with a fixed name, in the order of the manual.
            pub const BUILT_IN: &'static [NemesisKind] = &[$(NemesisKind::$variant,)*];

            /// Returns the kind's name in topologies and flags.
            pub const fn name(self) -> &'static str {
                match self {
                    $(NemesisKind::$variant => $name,)*
                    NemesisKind::Operation(name) => name.0,
                }
            }

            /// Returns a one-line description for `--help`.
            pub fn about(self) -> &'static str {
                match self {
                    $(NemesisKind::$variant => concat!($($about),+).trim(),)*
                    NemesisKind::Operation(_) => "Run a declared operation",
                }
            }
        }

        impl FaultChoice {
            /// The valid entries of a list of fault kinds, besides the names of operations.
            pub const WORDS: &'static [&'static str] = &[$($name,)* DEFAULT, ALL];
        }
    };
}

const DEFAULT: &str = "default";
const ALL: &str = "all";
const NAME_BYTES_MAX: usize = 40;

kinds! {
    /// Cut machines off from the others
    Partition = "partition",
    /// Split the others in two halves that both reach one machine
    Bridge = "bridge",
    /// Let each machine receive from a different majority
    Ring = "ring",
    /// Let machines only send, or only receive
    OneWay = "one-way",
    /// Drop the requests of clients, or the replies to them
    ClientCut = "client-cut",
    /// Delay packets
    Delay = "delay",
    /// Drop some packets
    Loss = "loss",
    /// Limit the rate of links
    SlowLink = "slow-link",
    /// Kill the server's process, and start it again
    Kill = "kill",
    /// Stop the server's process with SIGSTOP
    Stop = "stop",
    /// Kill machines, and start them again
    Crash = "crash",
    /// Cut the power of machines, which lose writes that were not flushed
    Power = "power",
    /// Pause machines and their clocks
    Pause = "pause",
    /// Pause machines while their clocks continue
    Hang = "hang",
    /// Make clocks jump or drift
    Clock = "clock",
    /// Limit the CPU time of machines
    Cpu = "cpu",
    /// Delay the requests of disks
    SlowDisk = "slow-disk",
    /// Hold back all responses of disks
    DiskStall = "disk-stall",
    /// Fail writes and flushes of one machine (not in the default)
    DiskErrors = "disk-errors",
    /// Fill disks (not in the default)
    DiskFull = "disk-full",
    /// Damage a data file of one machine (not in the default)
    Corrupt = "corrupt",
    /// Lose flushed writes of one machine (not in the default)
    DiskLie = "disk-lie",
    /// Pause threads of instrumented programs (in the default only for test commands)
    ThreadPause = "thread-pause",
    /// Remove a member for a while, and add it as a new one (only if named)
    RemoveMember = "remove-member",
    /// Remove a member, and add it as a new one at once (only if named)
    ReplaceMember = "replace-member",
    /// Add a spare as a member for a while (only if named)
    AddMember = "add-member",
    /// Restart one machine after the other with its next version (only if named)
    Upgrade = "upgrade",
    /// Roll an unfinished upgrade back (only if named)
    Downgrade = "downgrade",
}

impl NemesisKind {
    /// The kinds that `all` selects in every workload.
    pub const ALL: &'static [NemesisKind] = {
        let mut count = 0;
        while !matches!(NemesisKind::BUILT_IN[count], NemesisKind::ThreadPause) {
            count += 1;
        }
        NemesisKind::BUILT_IN.split_at(count).0
    };

    /// Returns whether an operator causes it on purpose. Such kinds happen only if they are named.
    pub const fn is_operator_fault(self) -> bool {
        self.reconfigures() || matches!(self, NemesisKind::Operation(_))
    }

    /// Returns whether it changes members or versions. Such changes happen one at a time.
    pub const fn reconfigures(self) -> bool {
        self.changes_members() || self.changes_version()
    }

    /// Returns whether it removes or adds a member.
    pub const fn changes_members(self) -> bool {
        use NemesisKind::{AddMember, RemoveMember, ReplaceMember};
        matches!(self, RemoveMember | ReplaceMember | AddMember)
    }

    /// Returns whether it restarts a machine with another version.
    pub const fn changes_version(self) -> bool {
        matches!(self, NemesisKind::Upgrade | NemesisKind::Downgrade)
    }

    /// Returns whether every crash-tolerant system must survive this kind.
    pub const fn is_default(self) -> bool {
        use NemesisKind::{Corrupt, DiskErrors, DiskFull, DiskLie};
        !matches!(self, DiskErrors | DiskFull | Corrupt | DiskLie) && !self.is_operator_fault()
    }

    /// Returns whether it destroys data that was synced. A correct server may then refuse to start.
    pub const fn damages(self) -> bool {
        matches!(
            self,
            NemesisKind::DiskErrors | NemesisKind::Corrupt | NemesisKind::DiskLie
        )
    }

    /// Returns whether it kills its machines, which boot when it ends.
    pub const fn reboots(self) -> bool {
        matches!(self, NemesisKind::Crash | NemesisKind::Power) || self.damages()
    }
}

impl fmt::Display for NemesisKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.name())
    }
}

/// Takes any well-formed name that is not built in for that of an operation.
impl FromStr for NemesisKind {
    type Err = UnknownKind;

    fn from_str(word: &str) -> Result<NemesisKind, UnknownKind> {
        let mut built_in = NemesisKind::BUILT_IN.iter().copied();
        built_in
            .find(|kind| kind.name() == word)
            .or_else(|| OperationName::new(word).map(NemesisKind::Operation))
            .ok_or_else(|| UnknownKind(word.to_owned()))
    }
}

impl Serialize for NemesisKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl<'de> Deserialize<'de> for NemesisKind {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<NemesisKind, D::Error> {
        NemesisKind::from_str(&String::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

/// The name of a declared operation. Names are interned, so that kinds can be copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(transparent)]
pub struct OperationName(&'static str);

impl OperationName {
    fn new(word: &str) -> Option<OperationName> {
        static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
        let is_valid = word.starts_with(|first: char| first.is_ascii_lowercase())
            && word.len() <= NAME_BYTES_MAX
            && word
                .bytes()
                .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_'));
        // Released topologies may have given this name to an operation.
        let is_taken =
            FaultChoice::WORDS.contains(&word) && word != NemesisKind::ThreadPause.name();
        if !is_valid || word == "none" || is_taken {
            return None;
        }
        let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
        if !names.contains(word) {
            names.insert(word.to_owned().leak());
        }
        names.get(word).copied().map(OperationName)
    }
}

impl<'de> Deserialize<'de> for OperationName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<OperationName, D::Error> {
        let word = String::deserialize(deserializer)?;
        OperationName::new(&word).ok_or_else(|| {
            D::Error::custom(format!(
                "{} cannot name an operation: a name begins with a letter, has up to \
                 {NAME_BYTES_MAX} of a-z, 0-9, - and _, and is not a built-in fault kind",
                quoted(&word)
            ))
        })
    }
}

/// The fault kinds that a topology or a flag selects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultChoice {
    /// All selected kinds, in the order of the manual.
    pub kinds: Vec<NemesisKind>,
    /// The kinds that were selected by name. It is an error if one of them cannot be injected.
    pub named: Vec<NemesisKind>,
    /// The subtracted kinds. If there are no others, [`FaultChoice::applied_to`] supplies them.
    #[serde(default)]
    pub subtracted: Vec<NemesisKind>,
}

/// A list of fault kinds is not valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChoiceError {
    /// A word is not a fault kind.
    #[error(transparent)]
    Unknown(#[from] UnknownKind),
    /// Its subtractions leave no kind.
    #[error("the list subtracts every fault kind; for no faults, use [] or --faults none")]
    NothingLeft,
}

/// A word is not a fault kind.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} is not a fault kind; the kinds are {}", quoted(.0), listed(FaultChoice::WORDS))]
pub struct UnknownKind(pub String);

impl FaultChoice {
    /// Parses names of kinds, `default`, `all` and subtractions such as `-power`, in any order.
    /// They may have spaces around them.
    ///
    /// # Errors
    ///
    /// If a word cannot name a kind, or all kinds are subtracted. Whether an operation is declared
    /// is checked later, since a client may declare it.
    pub fn parse(words: &[impl AsRef<str>]) -> Result<FaultChoice, ChoiceError> {
        let (subtractions, words): (Vec<&str>, Vec<&str>) = words
            .iter()
            .map(|word| word.as_ref().trim())
            .partition(|word| word.starts_with('-'));
        let subtracted: BTreeSet<NemesisKind> = subtractions
            .into_iter()
            .map(|word| NemesisKind::from_str(&word[1..]).map_err(|_| UnknownKind(word.to_owned())))
            .collect::<Result<_, UnknownKind>>()?;
        let names = words.iter().filter(|word| ![DEFAULT, ALL].contains(*word));
        let named: BTreeSet<NemesisKind> = names
            .map(|word| NemesisKind::from_str(word))
            .collect::<Result<_, UnknownKind>>()?;
        let is_in_group = |kind: &&NemesisKind| {
            words.contains(&ALL) || words.contains(&DEFAULT) && kind.is_default()
        };
        let mut kinds = named.clone();
        kinds.extend(NemesisKind::ALL.iter().filter(is_in_group));
        let subtraction = FaultChoice {
            kinds: Vec::new(),
            named: Vec::new(),
            subtracted: Vec::from_iter(subtracted),
        };
        if words.is_empty() {
            return Ok(subtraction);
        }
        subtraction.subtract_from(FaultChoice {
            named: Vec::from_iter(named),
            ..FaultChoice::if_possible(kinds)
        })
    }

    /// Returns this choice, or the rest of `base` if this one only subtracts.
    ///
    /// # Errors
    ///
    /// If it subtracts all of `base`.
    pub fn applied_to(&self, base: &FaultChoice) -> Result<FaultChoice, ChoiceError> {
        if self.only_subtracts() {
            self.subtract_from(base.clone())
        } else {
            Ok(self.clone())
        }
    }

    /// Returns whether a kind passes this choice as a filter.
    pub fn allows(&self, kind: NemesisKind) -> bool {
        self.kinds.contains(&kind) || self.only_subtracts() && !self.subtracted.contains(&kind)
    }

    /// Returns the selected kinds and the subtracted ones.
    pub fn mentioned(&self) -> impl Iterator<Item = NemesisKind> {
        self.kinds.iter().chain(&self.subtracted).copied()
    }

    /// Returns whether it had every kind of `all` before its subtractions.
    pub fn starts_from_all(&self) -> bool {
        NemesisKind::ALL
            .iter()
            .all(|kind| self.mentioned().any(|other| other == *kind))
    }

    /// Lets a declared operation take the place of the built-in kind with its name, if any.
    pub fn prefer(&mut self, operation: OperationName) {
        let is_namesake = |kind: &NemesisKind| kind.name() == operation.0;
        if !self.named.iter().any(is_namesake) {
            self.kinds
                .retain(|kind| !is_namesake(kind) || kind.is_operator_fault());
        }
        for kinds in [&mut self.kinds, &mut self.named, &mut self.subtracted] {
            if let Some(place) = kinds.iter().position(is_namesake) {
                kinds[place] = NemesisKind::Operation(operation);
                kinds.sort();
            }
        }
    }

    fn only_subtracts(&self) -> bool {
        self.kinds.is_empty() && !self.subtracted.is_empty()
    }

    fn subtract_from(&self, mut base: FaultChoice) -> Result<FaultChoice, ChoiceError> {
        for kind in &self.subtracted {
            // An operation may be a misspelt kind, so it is kept for the check of declarations.
            // Test commands add thread pauses later.
            let is_kept = matches!(kind, NemesisKind::Operation(_) | NemesisKind::ThreadPause);
            if base.kinds.contains(kind) || is_kept {
                base.subtracted.push(*kind);
            }
            base.kinds.retain(|other| other != kind);
            base.named.retain(|other| other != kind);
        }
        if base.kinds.is_empty() {
            return Err(ChoiceError::NothingLeft);
        }
        Ok(base)
    }

    /// Selects `kinds` without requiring them, so a kind that cannot be injected is skipped.
    pub fn if_possible(kinds: impl IntoIterator<Item = NemesisKind>) -> FaultChoice {
        let mut kinds = Vec::from_iter(kinds);
        kinds.sort();
        kinds.dedup();
        FaultChoice {
            kinds,
            named: Vec::new(),
            subtracted: Vec::new(),
        }
    }
}

impl Default for FaultChoice {
    fn default() -> FaultChoice {
        let all = NemesisKind::ALL.iter().copied();
        FaultChoice::if_possible(all.filter(|kind| kind.is_default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_make_a_kind_required() {
        let parse = |list: &str| FaultChoice::parse(&Vec::from_iter(list.split(',')));
        assert_eq!(parse("default").unwrap(), FaultChoice::default());
        let all = parse("all").unwrap();
        assert_eq!((&all.kinds[..], all.named), (NemesisKind::ALL, Vec::new()));
        let more = parse("corrupt , default").unwrap();
        assert_eq!(more.kinds.len(), FaultChoice::default().kinds.len() + 1);
        assert_eq!(more.named, [NemesisKind::Corrupt]);
        assert_eq!(
            parse("kill,Fire"),
            Err(ChoiceError::Unknown(UnknownKind("Fire".to_owned())))
        );
    }

    #[test]
    fn a_list_subtracts_in_any_order() {
        let parse = |list: &str| FaultChoice::parse(&Vec::from_iter(list.split(',')));
        let (rest, default) = (
            parse("default,-power,-crash").unwrap(),
            FaultChoice::default(),
        );
        assert_eq!(rest.kinds.len(), default.kinds.len() - 2);
        assert!(rest.named.is_empty() && !rest.allows(NemesisKind::Power));
        assert_eq!(parse("-crash, -power,power,default").unwrap(), rest);
        assert_eq!(
            parse("-power,-crash").unwrap().applied_to(&default),
            Ok(rest)
        );
        assert!(parse("-power").unwrap().allows(NemesisKind::Upgrade));
        assert_eq!(parse("kill,-kill"), Err(ChoiceError::NothingLeft));
        for word in ["-", "--time", "-all"] {
            assert!(
                matches!(parse(word), Err(ChoiceError::Unknown(_))),
                "{word}"
            );
        }
    }

    #[test]
    fn a_choice_is_read_from_the_pair_that_older_runs_recorded() {
        let read: FaultChoice = serde_json::from_str(r#"[["kill"],["kill"]]"#).unwrap();
        assert_eq!(read, FaultChoice::parse(&["kill"]).unwrap());
    }

    #[test]
    fn operator_faults_are_selected_only_by_name() {
        let choice = FaultChoice::parse(&["compact", "all", "upgrade", "compact"]).unwrap();
        assert_eq!(choice.kinds, [NemesisKind::ALL, &choice.named[..]].concat());
        let json = serde_json::to_string(&choice.named).unwrap();
        assert_eq!(json, r#"["upgrade","compact"]"#);
        let read: Vec<NemesisKind> = serde_json::from_str(&json).unwrap();
        assert_eq!(read, choice.named);
    }
}
