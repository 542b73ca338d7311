//! Finds likely mistakes in a valid job.

use mvm_job_core::Machines;
use mvm_text::quoted;

use super::{
    Commit, Ref,
    job::{Command, JobSettings},
    job_list::JobList,
    pattern::mistake,
};

const SHELLS: [&str; 6] = ["sh", "ash", "bash", "dash", "ksh", "zsh"];

pub(super) fn warnings(
    job: &JobSettings,
    all: &JobList,
    machines: Option<&Machines>,
) -> Vec<String> {
    let mut found = Vec::new();
    match &job.command {
        Command::Script(script) if ignores_failures(script) => {
            found.push(
                "with a #! line, the shell continues after a failed command; add `set -e`".into(),
            );
        }
        Command::Words(words) if words.first().is_some_and(|it| it.contains(' ')) => {
            found.push(format!(
                "{} is taken as a program's name; write commands as lines of one string",
                quoted(&words[0])
            ));
        }
        Command::Script(_) | Command::Words(_) => {}
    }
    if matches!(&job.command, Command::Script(script) if script.contains("${{")) {
        found.push("${{ }} is not expanded; use variables such as $MVM_CI_COMMIT".into());
    }
    for (name, service) in &job.services {
        if let Some(Command::Words(words)) = &service.health
            && words
                .first()
                .is_some_and(|it| it.contains(' ') || it.starts_with("CMD"))
        {
            found.push(format!(
                "{} is taken as a program's name; write the `health` of {name} as one string",
                quoted(&words[0])
            ));
        }
    }
    let is_local = |value: &str| {
        ["localhost", "127.0.0.1"]
            .iter()
            .any(|it| value.contains(it))
    };
    let mut words = (job.environment.values()).flat_map(|it| it.split(['@', '/', ':']));
    if let Some(service) = job.services.keys().next()
        && let Some((name, _)) = job.environment.iter().find(|it| is_local(it.1))
        && !words.any(|it| job.services.contains_key(it))
    {
        found.push(format!("the variable {name} names this machine; a service has its own host name, such as {service}"));
    }
    found.extend(
        job.selector()
            .examples()
            .filter_map(|it| mistake(it.name())),
    );
    let services = job.services.values().flat_map(|it| &it.environment);
    for (name, value) in job.environment.iter().chain(services) {
        let is_variable = |rest: &str| {
            rest.starts_with(|it: char| it.is_ascii_alphabetic() || "_{(".contains(it))
        };
        if value.starts_with("~/") || value.split('$').skip(1).any(is_variable) {
            found.push(format!(
                "$ and ~ are not expanded in the variable {name}; export it in the command"
            ));
        }
    }
    for path in job.artifacts.iter().chain(&job.optional_artifacts) {
        if path.starts_with(['!', '~']) || path.contains(['$', '{']) {
            found.push(format!(
                "the artifact {} cannot exclude or expand; !, ~, $ and braces are literal",
                quoted(path)
            ));
        }
    }
    let always_needs = |other: &&JobSettings| {
        other.needs.contains(&job.name)
            && other.paths.is_none()
            && other.schedule == job.schedule
            && other.tags.is_none()
    };
    if let Some(other) = all
        .iter()
        .find(always_needs)
        .filter(|_| job.paths.is_some())
    {
        found.push(format!(
            "it runs whenever {} does, which needs it and has no `paths`",
            quoted(&other.name)
        ));
    }
    for need in all.iter().filter(|it| job.needs.contains(&it.name)) {
        let name = quoted(&need.name);
        if job.always && need.manual {
            found.push(format!(
                "it waits for the start of {name}, even after a failure"
            ));
        }
        if job.branches.is_none()
            && job.tags.is_none()
            && job.pull_requests.is_none()
            && need
                .branches
                .as_ref()
                .is_some_and(|all| all.iter().all(|it| it != "*"))
        {
            found.push(format!("it is an error on branches for which {name} does not run; give it the same `branches`"));
        }
    }
    if job.forks.is_none()
        && !job.deployment
        && job.pull_requests.is_none()
        && job.schedule.is_none()
        && job.branches.iter().flatten().any(|it| it == "*")
    {
        found.push("branches = [\"*\"] leaves out forks; set `forks` to true or false".into());
    }
    if let Some(machines) = machines {
        let payload = job.payload(&Commit::example(Ref::Branch("main".into())));
        found.extend(payload.clone().and_then(|it| machines.permit(&it)).err());
        let size = machines.size(&job.labels(false));
        found.extend(size.and_then(|size| payload?.own_size(size)).err());
    }
    found
}

/// Returns whether the `#!` line names a shell, and neither it nor a `set` command has `-e`.
fn ignores_failures(script: &str) -> bool {
    let Some(interpreter) = script.lines().next().and_then(|it| it.strip_prefix("#!")) else {
        return false;
    };
    let is_errexit = |word: &str| {
        word == "errexit" || word.starts_with('-') && !word.starts_with("--") && word.contains('e')
    };
    let settings = script
        .split(['\n', ';'])
        .filter_map(|it| it.trim().strip_prefix("set "));
    let mut options = settings
        .chain([interpreter])
        .flat_map(str::split_whitespace);
    interpreter
        .split(['/', ' '])
        .any(|word| SHELLS.contains(&word))
        && !options.any(is_errexit)
}
