//! Checkers for histories of any system. Each decides valid, invalid or unknown, within limits of
//! time and memory.
//!
//! ```
//! use std::time::Duration;
//!
//! use mvm_check_core::{
//!     checkers::{Limits, Settings, Validity, analyze},
//!     operations::{ReadOptions, read_with},
//! };
//!
//! let file = "{:process 0, :type :invoke, :f :write, :value 1}
//!             {:process 0, :type :ok, :f :write, :value 1}
//!             {:process 1, :type :invoke, :f :read, :value nil}
//!             {:process 1, :type :ok, :f :read, :value nil}";
//! let (history, _) = read_with(file.as_bytes(), ReadOptions::default())?;
//! let limits = Limits::new(&|| Duration::MAX);
//! let analysis = analyze(&history, &Settings::detect(&history)?, &limits)?;
//! assert_eq!(analysis.validity(), Validity::Invalid);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! ```text
//!  History ──▶ analyze ──▶ selection ──▶ the model's checker ──▶ anomalies ──▶ text, json
//! ```
//!
//! A history is invalid only if no correct system produces it. Where a checker cannot know, the
//! verdict is unknown.
//!
//! A history that is still growing can be checked too: no later event explains an earlier result,
//! and an open operation may or may not have taken effect. Only what is missing may still appear
//! ([`Settings::has_ended`]). [`Online`] checks registers as events arrive.

// The question.
mod limits;
mod names;
mod settings;
mod vocabulary;

// The way to the checker of a model.
mod analyze;
mod dispatch;
mod recheck;
mod selection;

// The checkers.
mod collections;
pub mod custom;
mod hashing;
mod locks;
mod registers;
mod sums;
mod transactions;

// The result.
mod analysis;
mod anomalies;
mod error;
mod json;
mod text;
mod verdict;

#[cfg(test)]
mod tests;

pub use self::{
    analysis::Analysis,
    analyze::{AnalysisError, analyze, analyze_unvalidated},
    collections::ids::integer_id,
    error::CheckError,
    limits::Limits,
    names::NameError,
    recheck::{doubt_detected_level, weakest_violated_level, wrong_fail_hint},
    registers::{Online, OnlineError},
    settings::{DataModel, Level, MODEL_NAMES, MODELS, Settings},
    text::Paragraph,
    verdict::{Doubt, Validity},
    vocabulary::operation_names,
};
