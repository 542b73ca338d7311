//! The list of commands in `mvm-ci --help`, in groups, which clap does not have.

use std::fmt::Write as _;

use clap::Command;

const GROUPS: [(&str, &[&str]); 4] = [
    (
        "Run tests",
        &[
            "init", "test", "merge", "demo", "replay", "shrink", "explain", "pack", "regress",
            "report", "check",
        ],
    ),
    (
        "Explore machines",
        &["run", "repl", "debug", "up", "ssh", "console"],
    ),
    ("Prepare the host", &["doctor", "image"]),
    (
        "Run the CI coordinator",
        &[
            "serve", "worker", "job", "schedule", "flow", "cluster", "token",
        ],
    ),
];

/// Returns the program with a help that lists its commands in groups.
pub(super) fn with_grouped_help(program: Command) -> Command {
    let styles = program.get_styles();
    let (header, literal) = (*styles.get_header(), *styles.get_literal());
    let mut template =
        String::from("{about-with-newline}\n{usage-heading} {usage} | --help | --version");
    for (title, names) in GROUPS {
        let _ = write!(template, "\n\n{header}{title}:{header:#}");
        for name in names {
            let about = program.find_subcommand(name).and_then(Command::get_about);
            let about = about.map(ToString::to_string).unwrap_or_default();
            let _ = write!(template, "\n  {literal}{name:<9}{literal:#} {about}");
        }
    }
    template.push_str("{after-help}");
    program.help_template(template)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn each_visible_command_is_in_one_group() {
        let program = Cli::command();
        let visible = program
            .get_subcommands()
            .filter(|command| !command.is_hide_set());
        let mut visible = Vec::from_iter(visible.map(Command::get_name));
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }
}
