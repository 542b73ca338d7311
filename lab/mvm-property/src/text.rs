//! The wording of properties, for the terminal, JUnit and the report.

use std::fmt::{self, Display, Formatter};

use mvm_text::{counted, listed, quoted};

use crate::{
    message::{Kind, Location, printable},
    property::{Example, Property, Status},
    rules::matches,
    table::{PROPERTIES_FILE, PROPERTIES_MAX, Properties},
};

/// The text lists this many properties of each status; large programs have thousands.
const ROWS_MAX: usize = 100;

impl Display for Kind {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Kind::Always => "always",
            Kind::AlwaysOrUnreachable => "always or unreachable",
            Kind::Sometimes => "sometimes",
            Kind::SometimesOrUnreachable => "sometimes or unreachable",
            Kind::Reachable => "reachable",
            Kind::Unreachable => "unreachable",
        })
    }
}

impl Display for Status {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Status::Violated => "violated",
            Status::KnownFailure => "known to fail",
            Status::Unreached => "unreached",
            Status::Excused => "excused",
            Status::Passed => "passed",
        })
    }
}

impl Display for Location {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.file)?;
        if let Some(line) = self.line {
            write!(formatter, ":{line}")?;
        }
        if let Some(function) = &self.function {
            write!(formatter, " in {function}")?;
        }
        Ok(())
    }
}

impl Example {
    /// Returns the details as one printable line, unless they are empty.
    pub fn details_text(&self) -> Option<String> {
        let json = self.details.to_string();
        let text = self.details.as_str().unwrap_or(&json);
        (!["null", "{}", ""].contains(&text)).then(|| printable(text))
    }
}

impl Property {
    /// Describes its [example](Property::example), such as `false on n1 at 2.500 s`.
    pub fn observation(&self) -> String {
        let Some(example) = self.example() else {
            return "never reached".to_owned();
        };
        let result = if matches!(self.kind, Kind::Reachable | Kind::Unreachable) {
            "reached"
        } else if self.violation().is_some() {
            "false"
        } else if self.first_true.is_some() {
            "true"
        } else {
            "never true, first false"
        };
        let machine = &example.machine;
        if example.restored {
            return format!("{result} on {machine} before the checkpoint");
        }
        format!(
            "{result} on {machine} at {:.3} s",
            example.at_ms as f64 / 1000.0
        )
    }

    /// Returns the location of its example, or else that in the catalog.
    pub fn place(&self) -> Option<&Location> {
        let location = self.example().and_then(|example| example.location.as_ref());
        location.or(self.location.as_ref())
    }
}

impl Display for Property {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        let (name, observation) = (quoted(&self.name), self.observation());
        let Property { kind, status, .. } = self;
        write!(formatter, "property {status}: {kind} {name}: {observation}")?;
        if let Some(location) = self.place() {
            write!(formatter, "\n  location: {location}")?;
        }
        if let Some(details) = self.example().and_then(Example::details_text) {
            write!(formatter, "\n  details: {details}")?;
        }
        Ok(())
    }
}

impl Properties {
    /// Returns the properties by status, with the worst first, and then by name.
    pub fn ranked(&self) -> Vec<&Property> {
        let mut all = Vec::from_iter(self.iter());
        all.sort_by_key(|property| property.status);
        all
    }

    /// Counts the properties by status, such as `1 violated, 7 passed`.
    pub fn summary(&self) -> String {
        let ranked = self.ranked();
        let groups = ranked.chunk_by(|a, b| a.status == b.status);
        listed(groups.map(|group| format!("{} {}", group.len(), group[0].status)))
    }

    /// Returns a clause for the verdict if a violation may have been missed.
    pub fn remark(&self) -> Option<String> {
        (self.unreadable > 0)
            .then(|| "an unreadable SDK message may have been a violation".to_owned())
    }

    /// Returns the reasons why the table may be incomplete, and the patterns that had no effect.
    pub fn caveats(&self) -> Vec<String> {
        let mut caveats = Vec::new();
        let unlisted = self.iter().filter(|property| !property.in_catalog).count();
        if unlisted > 0 {
            let count = counted(unlisted, "property", "properties");
            caveats.push(format!(
                "{count} came without a catalog, so unreached ones may be missing here"
            ));
        }
        for (machine, reason) in &self.unread_catalogs {
            caveats.push(format!(
                "could not read the catalog of {machine}, so unreached properties may be missing here: {reason}"
            ));
        }
        if self.unreadable > 0 {
            let count = counted(self.unreadable, "message", "messages");
            caveats.push(format!(
                "{count} could not be read, so results may be missing here"
            ));
        }
        if self.truncated {
            caveats.push(format!(
                "after {PROPERTIES_MAX} properties, only violated ones were added"
            ));
        }
        let rules = self.rules();
        for (list, patterns) in [
            ("excuse", &rules.excused),
            ("known failure", &rules.known_failures),
        ] {
            for pattern in patterns {
                if !self.iter().any(|property| matches(pattern, &property.name)) {
                    caveats.push(format!(
                        "the {list} {} matches no property",
                        quoted(pattern)
                    ));
                }
            }
        }
        caveats
    }

    /// Returns the text for a single run, which names failures and only counts other properties.
    /// Only a hunt is expected to reach them all.
    pub fn brief(&self) -> String {
        let mut rows = self.ranked();
        rows.retain(|row| matches!(row.status, Status::Violated | Status::KnownFailure));
        let mut text = String::new();
        self.write_table(&mut text, &rows)
            .expect("writing to a string succeeds");
        text
    }

    fn write_table(&self, formatter: &mut impl fmt::Write, rows: &[&Property]) -> fmt::Result {
        write!(formatter, "properties: {}", self.summary())?;
        let widths = rows
            .iter()
            .map(|property| property.status.to_string().len());
        let width = widths.max().unwrap_or_default();
        for group in rows.chunk_by(|a, b| a.status == b.status) {
            let start = format!("\n    {:width$}  ", group[0].status);
            for property in group.iter().take(ROWS_MAX) {
                let (name, observation) = (quoted(&property.name), property.observation());
                write!(formatter, "{start}{} {name}: {observation}", property.kind)?;
                if let Some(place) = property
                    .place()
                    .filter(|_| property.status != Status::Passed)
                {
                    write!(formatter, " ({place})")?;
                }
            }
            if group.len() > ROWS_MAX {
                let more = group.len() - ROWS_MAX;
                write!(formatter, "{start}and {more} more in {PROPERTIES_FILE}")?;
            }
        }
        for caveat in self.caveats() {
            write!(formatter, "\n    note: {caveat}")?;
        }
        Ok(())
    }
}

impl Display for Properties {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        self.write_table(formatter, &self.ranked())
    }
}
