//! The form above a list and the links below it.

use maud::{Html, html};
use mvm_queue_core::Cursor;

use super::{state::Phase, text};
use crate::http::{problem::Problem, store_calls::number};

/// The parameters of a list. An empty value matches everything.
pub(super) struct Filters {
    path: &'static str,
    names: [&'static str; 6],
    pub(super) values: [String; 6],
    pub(super) after: Option<Cursor>,
}

impl Filters {
    pub(super) fn parse(
        path: &'static str,
        names: [&'static str; 6],
        query: Option<&str>,
    ) -> Result<Self, Problem> {
        let after = match &*text::parameter(query, "after") {
            "" => None,
            after => Some(Cursor(number("after", after)?)),
        };
        let values = names.map(|name| text::parameter(query, name));
        Ok(Self {
            path,
            names,
            values,
            after,
        })
    }

    pub(super) fn are_set(&self) -> bool {
        self.values.iter().any(|value| !value.is_empty())
    }

    fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.names
            .into_iter()
            .zip(self.values.iter().map(String::as_str))
    }

    /// The first filter is one of `choices`.
    pub(super) fn form(&self, choices: &[(&str, Phase)]) -> Html {
        html! {
            form.filters action=(self.path) {
                label {
                    (self.names[0])
                    select name=(self.names[0]) {
                        option value="" { "any" }
                        @for (value, phase) in choices {
                            option value=(value) selected[*value == self.values[0]] {
                                (phase.as_str().replace('_', " "))
                            }
                        }
                    }
                }
                @for (name, value) in self.pairs().skip(1) {
                    label { (name) input name=(name) value=(value) autocapitalize="off"; }
                }
                div.row {
                    button #filter { "Filter" }
                    @if self.are_set() { a href=(self.path) { "Clear" } }
                }
            }
        }
    }

    /// Shows a page of the list, if it has any `items`, and the links to other pages.
    pub(super) fn page(&self, items: &str, list: Option<Html>, next: Option<Cursor>) -> Html {
        let older = next.map(|Cursor(next)| {
            text::href(
                self.path,
                self.pairs().chain([("after", &*next.to_string())]),
            )
        });
        html! {
            @if let Some(list) = list {
                (list)
            } @else if next.is_some() {
                p.note { "No match so far. Older " (items) " have not been searched yet." }
            } @else {
                p.note { "No " (items) " found." }
            }
            p.row {
                @if self.after.is_some() {
                    a href=(text::href(self.path, self.pairs())) { "← Newest" }
                }
                @if let Some(older) = older { a rel="next" href=(older) { "Older →" } }
            }
        }
    }
}

pub(super) fn contains(text: &str, part: &str) -> bool {
    text.to_lowercase().contains(&part.to_lowercase())
}

pub(super) fn starts_with(text: &str, start: &str) -> bool {
    text.to_lowercase().starts_with(&start.to_lowercase())
}
