//! Finds the test templates in the machines, or makes one from the commands that a topology names.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{join_all, try_join_all};
use mvm_lab_core::{
    container_test::TEMPLATE_DIRECTORY,
    machine::Machine,
    scenario::{Failure, Outcome, Run},
};
use mvm_text::quoted;
use mvm_topology::{CommandPrefix, Container, TestCommand};
use mvm_verdict::{Code, Evidence};

const CR: char = '\r';
const COMMANDS_MAX: usize = 1000;

/// A command, with the program that it is in each machine that has it.
pub(super) struct Command {
    /// `TEMPLATE/FILE`, or its name in the topology.
    pub(super) name: String,
    pub(super) prefix: CommandPrefix,
    pub(super) programs: Vec<(String, Vec<String>)>,
}

/// The commands of each template. There is none if the entrypoints are the workload.
#[derive(Default)]
pub(crate) struct Templates(pub(super) BTreeMap<String, Vec<Command>>);

impl Templates {
    /// Searches the machines, unless commands are `named`. Also returns what will never run.
    pub(crate) async fn find(
        run: &Run,
        named: &[TestCommand],
    ) -> Outcome<(Templates, Vec<Evidence>)> {
        let mut templates = Templates::default();
        for command in named {
            templates.add("", &command.name, &command.machine, command.run.clone());
        }
        let machines = Vec::from_iter(run.machines().filter(|_| named.is_empty()));
        let listings = try_join_all(machines.iter().map(|machine| list(machine))).await?;
        let (mut ignored, mut exited) = (BTreeSet::new(), Templates::default());
        for (machine, listing) in machines.iter().zip(listings) {
            let name = machine.name();
            if machine.container().is_some() && machine.has_service_exited(Container::SERVICE).await
            {
                // A mistake in a command does not matter where none runs.
                let _ = exited.read(name, &listing);
            } else {
                let read = templates.read(name, &listing);
                ignored.extend(read.map_err(|why| Failure::new(Code::TestError, why).on(name))?);
            }
        }
        let mut gaps = templates.gaps(&ignored, &exited);
        templates.0.retain(|name, commands| {
            let has_load = commands.iter().any(|command| command.prefix.meets_faults());
            if !has_load {
                let text = format!("not run for lack of a driver: template {}", quoted(name));
                gaps.push(Evidence::new(Code::TestNotRun, text).about(name));
            }
            has_load
        });
        if templates.0.is_empty() {
            refuse_misplaced(run).await?;
            run.remark(format!(
                "only the entrypoints and services ran, because no machine has \
                 {TEMPLATE_DIRECTORY}; checks that take longer than one run need a longer --time"
            ));
        }
        Ok((templates, gaps))
    }

    /// Describes the `ignored` files, and the commands that only `exited` containers have.
    fn gaps(&self, ignored: &BTreeSet<String>, exited: &Templates) -> Vec<Evidence> {
        // An executable without a prefix may be a helper.
        let (helpers, misplaced): (Vec<_>, Vec<_>) =
            ignored.iter().partition(|path| path.contains('/'));
        let helpers = helpers
            .into_iter()
            .take(5)
            .map(|path| (Code::PartialCoverage, path));
        let files = helpers.chain(misplaced.into_iter().map(|path| (Code::TestNotRun, path)));
        let mut gaps = Vec::from_iter(files.map(|(code, path)| {
            let text = format!("not run for lack of a prefix or template: {}", quoted(path));
            Evidence::new(code, text).about(path)
        }));
        for Command { name, programs, .. } in exited.commands() {
            if self.commands().all(|command| command.name != *name) {
                let machine = &programs[0].0;
                let text = format!("{name} never ran, because {machine} has exited");
                gaps.push(
                    Evidence::new(Code::TestNotRun, text)
                        .on(machine)
                        .about(name),
                );
            }
        }
        gaps
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the machines that have commands.
    pub(crate) fn holders(&self) -> BTreeSet<String> {
        let programs = self.commands().flat_map(|command| &command.programs);
        programs.map(|(machine, _)| machine.clone()).collect()
    }

    pub(super) fn commands(&self) -> impl Iterator<Item = &Command> {
        self.0.values().flatten()
    }

    /// Adds the commands of a machine's listing, and returns its other files.
    fn read(&mut self, machine: &str, listing: &str) -> Result<Vec<String>, String> {
        let mut ignored = Vec::new();
        for entry in listing.split('\0') {
            let [mode, template, file] = Vec::from_iter(entry.split('/'))[..] else {
                continue;
            };
            let path = format!("{TEMPLATE_DIRECTORY}/{template}/{file}");
            if template.starts_with("helper_") || file.starts_with("helper_") {
                continue;
            } else if template == "." {
                ignored.extend(CommandPrefix::of(file).map(|_| file.to_owned()));
            } else if !self.add(template, file, machine, vec![path.clone()]) {
                if let Some(prefix) = CommandPrefix::resembled_by(file).filter(|_| mode == "x") {
                    return Err(format!(
                        "{} in {machine} would never run; begin its name with {} or helper_",
                        quoted(path),
                        prefix.text()
                    ));
                }
                // A README is not worth a remark.
                ignored.extend((mode == "x").then(|| format!("{template}/{file}")));
            } else if mode == "r" {
                return Err(format!(
                    "{} in {machine} has Windows line endings (CRLF); save it with LF",
                    quoted(path)
                ));
            } else if mode != "x" {
                return Err(format!(
                    "{} in {machine} is a broken link or not executable; run chmod +x on it",
                    quoted(path)
                ));
            } else if self.commands().count() > COMMANDS_MAX {
                return Err(format!("there are more than {COMMANDS_MAX} test commands"));
            }
        }
        Ok(ignored)
    }

    /// Returns whether `file` has the prefix of a command.
    fn add(&mut self, template: &str, file: &str, machine: &str, program: Vec<String>) -> bool {
        let Some(prefix) = CommandPrefix::of(file) else {
            return false;
        };
        let name = format!("{template}/{file}");
        let name = name.trim_start_matches('/').replace(char::is_control, "?");
        let commands = self.0.entry(template.to_owned()).or_default();
        let program = (machine.to_owned(), program);
        match commands.iter_mut().find(|command| command.name == name) {
            Some(command) => command.programs.push(program),
            None => commands.push(Command {
                name,
                prefix,
                programs: vec![program],
            }),
        }
        true
    }
}

/// Fails if a system without usable templates was probably meant to have one.
async fn refuse_misplaced(run: &Run) -> Outcome {
    let script = "for prefix in parallel serial singleton; do
            find /opt/antithesis/ -maxdepth 5 -name catalog -prune -o -name ${prefix}_driver_'*' -print
        done | head -n 1
        ls -d /opt/antithesis/test /opt/antithesis/tests";
    let looks = Vec::from_iter(run.machines().map(|machine| machine.execute(script)));
    let outputs = join_all(looks).await;
    for (machine, output) in run.machines().zip(outputs) {
        if let Ok(output) = output
            && let Some(path) = String::from_utf8_lossy(&output.stdout).lines().next()
        {
            return Err(Failure::new(
                Code::TestError,
                format!(
                    "{} has {}, but no running machine has a driver or an anytime_ command at a path such as {TEMPLATE_DIRECTORY}/main/parallel_driver_load",
                    machine.name(),
                    quoted(path)
                ),
            ));
        }
    }
    Ok(())
}

/// Returns `MODE/TEMPLATE/FILE` and a NUL for each file. The mode is `x` if it is executable, `r`
/// if it is a script with CRLF, and otherwise `-`.
async fn list(machine: &Machine) -> Outcome<String> {
    if !machine.is_on().await {
        return Ok(String::new());
    }
    let script = format!(
        r#"cd {TEMPLATE_DIRECTORY} || exit 0
        for file in */* ./*; do
            if [ -d "$file" ]; then continue; elif [ -x "$file" ]; then mode=x; else mode=-; fi
            [ $mode = x ] && read -r line <"$file" && case $line in '#!'*{CR}) mode=r; esac
            printf '%s/%s\0' $mode "$file"
        done"#
    );
    let listing = machine.succeed(&script).await;
    listing.map_err(|error| Failure::trouble(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_of_one_name_are_one_template() {
        let mut templates = Templates::default();
        let listing = "x/a/first_x.py\0x/a/helper_y\0-/a/README\0x/a/driver z\0x/b/anytime_x\0";
        assert_eq!(templates.read("n1", listing).unwrap(), ["a/driver z"]);
        let listing = "x/a/first_x.py\0x/a/finally_\n\0x/helper_c/first_x\0-/*/*\0";
        assert!(templates.read("n2", listing).unwrap().is_empty());
        let found = templates.commands();
        assert_eq!(
            Vec::from_iter(found.map(|command| (command.name.as_str(), command.programs.len()))),
            [("a/first_x.py", 2), ("a/finally_?", 1), ("b/anytime_x", 1)]
        );
    }

    #[test]
    fn a_command_that_no_running_machine_has_is_a_gap_and_a_helper_is_not() {
        let [mut running, mut exited] = <[Templates; 2]>::default();
        let ignored = running
            .read("n1", "x/a/first_x\0x/a/tool\0x/./finally_y")
            .unwrap();
        exited.read("init", "x/a/first_x\0x/a/finally_z").unwrap();
        let gaps = running.gaps(&BTreeSet::from_iter(ignored), &exited);
        assert_eq!(
            Vec::from_iter(
                gaps.iter()
                    .map(|gap| (gap.code, gap.subject.as_deref().unwrap()))
            ),
            [
                (Code::PartialCoverage, "a/tool"),
                (Code::TestNotRun, "finally_y"),
                (Code::TestNotRun, "a/finally_z")
            ]
        );
    }

    #[test]
    fn commands_that_would_never_run_are_reported() {
        let read = |listing| Templates::default().read("n1", listing);
        for (listing, words) in [
            ("-/a/serial_driver_x", "chmod +x"),
            ("r/a/serial_driver_x", "CRLF"),
            ("x/a/eventualy_check", "with eventually_"),
            ("x/a/Parallel-driver-x", "with parallel_driver_"),
        ] {
            assert!(read(listing).unwrap_err().contains(words), "{listing}");
        }
        let ignored = read("x/./finally_x\0x/./run.sh\0x/a/event_log.py").unwrap();
        assert_eq!(ignored, ["finally_x", "a/event_log.py"]);
    }
}
