//! Commands, their options and arguments. Sentences may be others.

use std::ffi::OsStr;

use clap::{Arg, Command, CommandFactory};
use mvm_ci_core::cli::Cli;

/// The help of every command, each below a line `## mvm-ci COMMAND`.
const HELP: &str = include_str!("../../../../../coordinator/mvm-node-core/tests/released/cli.txt");
/// The same of the last release.
const LAST_HELP: &str =
    include_str!("../../../../../coordinator/mvm-node-core/tests/released/e267d37b/cli.txt");

/// Options whose default is another one on purpose: the log's names the crates that there are.
/// Without `--test`, a run that has kept its inputs is debugged with those.
const DEFAULT_CHANGED: [&str; 2] = ["log", "test"];

/// Placeholders and descriptions of defaults that have other words now. No command line has them.
const REWORDED: [(&str, &str); 6] = [
    ("[SCENARIOS]", "[TESTS]"),
    ("<RUN_FOLDER>", "<RUN>"),
    ("<FOLDER>", "<DIR>"),
    ("current folder", "current directory"),
    ("regression scenarios", "scenarios"),
    ("half as many as there are processors", "half of the CPUs"),
];

#[test]
fn every_command_takes_what_it_took() {
    for help in [HELP, LAST_HELP] {
        assert_eq!(lost(help, Cli::command()), [""; 0]);
    }
}

#[test]
fn exit_codes_are_those_of_the_releases() {
    let mut program = Cli::command();
    program.build();
    let mut compared = 0;
    for section in [HELP, LAST_HELP].concat().split("## ").skip(1) {
        let (title, then) = section.split_once('\n').unwrap();
        let mut names = title.trim().split(' ').skip(1);
        let command = names.try_fold(&program, |command, name| command.find_subcommand(name));
        let now = exit_codes(&command.unwrap().clone().render_long_help().to_string());
        for code in exit_codes(then) {
            assert!(now.contains(&code), "{title}: {code:?} is not in {now:?}");
            compared += 1;
        }
    }
    assert!(compared > 30, "the released help has {compared} exit codes");
}

/// The exit codes that a help names, each with the word that labels it, such as `unreachable`, if one does.
fn exit_codes(help: &str) -> Vec<(u8, String)> {
    let (_, table) = help.split_once("Exit codes:").unwrap_or_default();
    let words: Vec<&str> = table.split_whitespace().collect();
    let code = |pair: &[&str]| {
        let label = pair[1].strip_suffix([':', ';']).unwrap_or_default();
        let code = pair[0].trim_end_matches(',').parse().ok()?;
        Some((code, label.to_owned()))
    };
    words.windows(2).filter_map(code).collect()
}

#[test]
fn what_a_command_takes_no_more_is_noticed() {
    let changed = Cli::command()
        .mut_subcommand("up", |up| {
            up.mut_arg("accelerator", |accelerator| {
                accelerator.value_parser(["auto", "kvm"])
            })
            .mut_arg("kernel", |kernel| kernel.long("linux"))
            .mut_arg("runs", |runs| runs.default_value("elsewhere"))
        })
        .mut_subcommand("console", |console| {
            console
                .mut_arg("control", |control| control.env("MVM_CI_SOCKET"))
                .mut_arg("run", |run| run.long("folder").alias("run").required(true))
        })
        .mut_subcommand("doctor", |doctor| doctor.name("physician"));
    let expected = [
        "mvm-ci up --accelerator <ACCELERATOR>: tcg is no value",
        "mvm-ci up --kernel <PATH>: is gone",
        "mvm-ci up --runs <PATH>: the default was mvm-ci-runs",
        "mvm-ci console --control <PATH>: MVM_CI_CONTROL does not set it",
        "mvm-ci console --folder <DIR>: must be given",
        "mvm-ci doctor: is gone",
    ];
    assert_eq!(lost(HELP, changed), expected);
}

fn reworded(text: &str) -> String {
    let reword = |text: String, (then, now): &(&str, &str)| text.replace(then, now);
    REWORDED.iter().fold(text.to_owned(), reword)
}

/// What a release took, and this command line does not, or takes otherwise.
fn lost(released: &str, mut program: Command) -> Vec<String> {
    program.build();
    let released = reworded(released);
    let mut lost = Vec::new();
    for section in released.split("## ").skip(1) {
        let (title, help) = section.split_once('\n').unwrap();
        let title = title.trim();
        let mut names = title.split(' ').skip(1);
        match names.try_fold(&program, |command, name| command.find_subcommand(name)) {
            Some(command) => {
                let changes = changes(help, command).into_iter();
                lost.extend(changes.map(|change| format!("{title} {change}")));
            }
            None => lost.push(format!("{title}: is gone")),
        }
    }
    lost
}

fn changes(help: &str, command: &Command) -> Vec<String> {
    let told = told(help);
    let mut changes = Vec::new();
    let mut arguments = command.get_positionals();
    for then in &told {
        let now = match then.long() {
            Some(long) => command.get_arguments().find(|now| is_called(now, long)),
            // They are told in their order.
            None => arguments.next(),
        };
        let change = match now {
            Some(now) => then.change(now),
            None => Some("is gone".to_owned()),
        };
        changes.extend(change.map(|change| format!("{}: {change}", then.written)));
    }
    let usage = help.split("\n\n").find(|text| text.contains("Usage:"));
    for now in command.get_arguments().filter(|now| now.is_required_set()) {
        let written = now.to_string();
        let was_required = match now.get_long() {
            Some(long) => usage.unwrap().contains(&format!("--{long} ")),
            None => told.iter().any(|then| then.written == written),
        };
        if !was_required {
            changes.push(format!("{written}: must be given"));
        }
    }
    changes
}

fn is_called(option: &Arg, long: &str) -> bool {
    let aliases = option.get_all_aliases().unwrap_or_default();
    option.get_long() == Some(long) || aliases.contains(&long)
}

/// An option or argument, as help tells it.
struct Told<'a> {
    /// Such as `--kind <KIND>`, `-f, --follow` or `<ID>...`.
    written: &'a str,
    /// What is said of it, line by line.
    about: Vec<&'a str>,
}

fn told(help: &str) -> Vec<Told<'_>> {
    let mut told: Vec<Told<'_>> = Vec::new();
    for line in help.lines() {
        let text = line.trim_start();
        let indent = line.len() - text.len();
        let begins = match indent {
            2 => text.starts_with(['-', '<', '[']),
            6 => text.starts_with("--"),
            _ => false,
        };
        if begins {
            let (written, about) = text.split_once("  ").unwrap_or((text, ""));
            let about = vec![about.trim_start()];
            told.push(Told { written, about });
        } else if indent >= 10
            && let Some(last) = told.last_mut()
        {
            last.about.push(text);
        }
    }
    told
}

impl Told<'_> {
    /// Without dashes; an argument has none.
    fn long(&self) -> Option<&str> {
        let (_, option) = self.written.split_once("--")?;
        option.split([' ', '[']).next()
    }

    fn short(&self) -> Option<char> {
        let (short, _) = self.written.split_once(", --")?;
        short.chars().last()
    }

    /// The first thing that is not as it was.
    fn change(&self, now: &Arg) -> Option<String> {
        let written = now.to_string();
        // An argument that has become optional takes all that it took.
        let is_now_optional =
            now.is_positional() && self.written.replace('<', "[").replace('>', "]") == written;
        if value(self.written) != value(&written) && !is_now_optional {
            return Some(format!("is {written}"));
        }
        if let Some(short) = self.short()
            && now.get_short() != Some(short)
            && !now
                .get_all_short_aliases()
                .unwrap_or_default()
                .contains(&short)
        {
            return Some(format!("-{short} is gone"));
        }
        let values = now.get_possible_values();
        let mut values_then = self.about.iter().filter_map(|line| {
            let (value, _) = line.strip_prefix("- ")?.split_once(':')?;
            Some(value)
        });
        let is_gone = |then: &&str| !values.iter().any(|now| now.matches(then, false));
        if let Some(value) = values_then.find(is_gone) {
            return Some(format!("{value} is no value"));
        }
        let about = reworded(&self.about.join(" "));
        if let Some(variable) = bracketed(&about, "env")
            && now.get_env() != Some(OsStr::new(variable.trim_end_matches('=')))
        {
            return Some(format!(
                "{} does not set it",
                variable.trim_end_matches('=')
            ));
        }
        let default = bracketed(&about, "default")?;
        let changed = !has_default(now, default)
            && !self
                .long()
                .is_some_and(|long| DEFAULT_CHANGED.contains(&long));
        changed.then(|| format!("the default was {default}"))
    }
}

/// What follows an option's name; all of an argument.
fn value(written: &str) -> &str {
    match written.split_once("--") {
        Some((_, option)) => &option[option.find([' ', '[']).unwrap_or(option.len())..],
        None => written,
    }
}

/// Some defaults are only told, since they depend on something.
fn has_default(now: &Arg, default: &str) -> bool {
    let help = now.get_long_help().or(now.get_help());
    let help = help.map(ToString::to_string).unwrap_or_default();
    now.get_default_values() == [default] || bracketed(&help, "default") == Some(default)
}

/// What help says in brackets, as in `[default: 30s]`.
fn bracketed<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("[{name}: "))?;
    rest.split(']').next()
}
