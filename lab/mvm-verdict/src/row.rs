//! The columns of the policy's table.

use serde::{Deserialize, Serialize};

use crate::verdict::Verdict;

/// The effect of evidence on the verdict, from the mildest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Effect {
    /// It is only shown.
    Remark,
    /// A gap that another episode or shard may close.
    Deferred,
    /// The verdict is unknown.
    Unknown,
    /// The host cannot run the test.
    Unfit,
    /// A signal stopped the test.
    Interrupted,
    /// The test fails.
    Failed,
}

impl Effect {
    /// Returns the verdict of a run in which no effect is stronger.
    pub const fn verdict(self) -> Verdict {
        match self {
            Effect::Remark | Effect::Deferred => Verdict::Passed,
            Effect::Unknown => Verdict::Unknown,
            Effect::Unfit => Verdict::Unfit,
            Effect::Interrupted => Verdict::Interrupted,
            Effect::Failed => Verdict::Failed,
        }
    }
}

/// A rule that applies to some codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trait {
    /// A topology can neither allow nor deny it.
    Fixed,
    /// It is a remark while a script is in control.
    RemarkInScripts,
    /// The harm is that something was not available, rather than wrong.
    Unavailability,
    /// A hunt is checked for it as a whole.
    OfHunt,
    /// The lab caused it, so another attempt may succeed.
    Spoils,
    /// Excuses unavailability that was a timeout.
    ExcusesTimeouts,
    /// Excuses any unavailability.
    ExcusesUnavailability,
    /// Excuses harm from its own time on.
    ExcusesLater,
    /// Excuses all harm.
    ExcusesAll,
}

pub(crate) struct Row {
    pub(crate) name: &'static str,
    pub(crate) effect: Effect,
    pub(crate) traits: &'static [Trait],
    pub(crate) cause: &'static str,
    pub(crate) remedy: &'static str,
}

/// Defines `Code` from rows of a variant, its name, effect, traits, cause and remedy.
macro_rules! codes {
    ($($code:ident $name:literal $effect:ident [$($rule:ident),*]
       $cause:literal $remedy:literal)*) => {
        /// The kind of a piece of evidence. Names are stable. Of two codes with the same effect, a
        /// conclusion shows the earlier one first.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[derive(serde::Serialize, serde::Deserialize)]
        pub enum Code {
            $(#[doc = $cause] #[serde(rename = $name)] $code,)*
        }

        impl Code {
            /// All codes.
            pub const ALL: &[Code] = &[$(Code::$code),*];

            pub(crate) const fn row(self) -> $crate::row::Row {
                match self {
                    $(Code::$code => $crate::row::Row {
                        name: $name,
                        effect: $crate::row::Effect::$effect,
                        traits: &[$($crate::row::Trait::$rule),*],
                        cause: $cause,
                        remedy: $remedy,
                    },)*
                }
            }
        }
    };
}
pub(crate) use codes;
