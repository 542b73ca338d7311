//! Turns a compose project into a topology: a machine for each replica of a service, and a segment
//! for each network.
//!
//! `mvm-compose` parses the files and rejects unsupported features first.

mod extension;
mod mounts;
mod networks;
mod service;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use mvm_compose::{Error, Options, Place, Problem, Project, Service, ServiceFilter};
use mvm_machine_core::arch;
use mvm_text::{listed, quoted};
use mvm_verdict::Syntax;

use self::{
    extension::{ProjectExtension, ServiceExtension},
    networks::Networks,
};
use crate::{
    definition::{Definition, SCRIPT_FILE, Selection},
    error::TopologyError,
    exemption::Exemption,
    file::{FileError, FilePlace, workload::WorkloadTable},
    limits::MACHINES_MAX,
    sharing::share_mounts,
    topology::Topology,
    verdict::RuleProblem,
};

const EXEMPTION_LABEL: &str = "com.antithesis.exclude_from_faults";

/// The machines of each service.
type Machines = BTreeMap<String, Vec<String>>;

/// Returns whether a file is named like a compose file.
pub(super) fn is_compose(path: &Path) -> bool {
    !path.is_dir() && mvm_compose::find(path).is_some()
}

pub(super) fn read(files: Vec<PathBuf>, selection: &Selection) -> Result<Definition, FileError> {
    let mut options = Options::new(files);
    if !selection.profiles.is_empty() {
        options.profiles.clone_from(&selection.profiles);
    }
    options.env_files.clone_from(&selection.env_files);
    let mut filter = ServiceFilter::default();
    filter.only.clone_from(&selection.services);
    filter.without.clone_from(&selection.without);
    let project = mvm_compose::load_services(&options, &filter).map_err(file_error)?;
    define(&project, selection).map_err(|error| {
        let mut error = with_refused_mounts(error, &project);
        // A warning, such as that of an unset variable, often names the cause.
        error
            .problems
            .extend(project.warnings.iter().map(|warning| {
                let mut warning = warning.clone();
                warning.text.insert_str(0, "warning: ");
                warning
            }));
        file_error(error)
    })
}

/// Names the services whose mounts have problems, unless that leaves none.
fn with_refused_mounts(mut error: Error, project: &Project) -> Error {
    let is_refused = |place| error.problems.iter().any(|problem| &problem.place == place);
    let refused = project
        .services
        .iter()
        .filter(|service| service.mounts.iter().any(|mount| is_refused(&mount.place)));
    let refused = Vec::from_iter(refused.map(|service| service.name.clone()));
    if refused.len() < project.services.len() {
        error.services = refused;
    }
    error
}

fn define(project: &Project, selection: &Selection) -> Result<Definition, Error> {
    let file = Place {
        file: project.files.first().cloned().unwrap_or_default(),
        line: 0,
    };
    let settings: ProjectExtension = extension::read(project.extension.as_ref())?;
    let machines = machine_names(project, &file)?;
    let mut warnings = project.warnings.clone();
    mounts::check(project, &mut warnings)?;
    let networks = Networks::new(project, &machines)?;
    let mut topology = Topology::new(Vec::new());
    for service in &project.services {
        check_platform(service)?;
        let mut size: ServiceExtension = extension::read(service.extension.as_ref())?;
        if let Some(extension) = &service.extension
            && size.upgrades.iter().any(|it| it.has_string_command())
        {
            let problem = "x-mvm-ci.upgrades: a command must be a list of strings";
            return Err(extension.place.problem(problem).into());
        }
        size.memory_mib = selection.memory_mib.or(size.memory_mib);
        let of_service =
            service::machines(project, service, &size, &settings, &machines, &networks);
        for mut machine in of_service {
            machine.version.clone_from(&size.version);
            for upgrade in &size.upgrades {
                upgrade.clone().add_to(&mut machine);
            }
            topology.machines.push(machine);
        }
    }
    share_mounts(&mut topology.machines);
    topology.boot_timeout = settings.boot_timeout.unwrap_or(topology.boot_timeout);
    topology.wall_clock = settings.wall_clock;
    topology.faults = (&settings.faults).into();
    for service in project.services.iter().filter(|it| it.replicas > 0) {
        if let Some((name, label)) = service.labels.iter().find(|it| is_misspelt_label(it.0)) {
            let (name, meant) = (quoted(name), quoted(EXEMPTION_LABEL));
            let problem = format!("the label {name} has no effect; did you mean {meant}?");
            return Err(label.place.problem(problem).into());
        }
        if let Some(label) = service.labels.get(EXEMPTION_LABEL) {
            let entry = topology.faults.exempt.entry(service.name.clone());
            entry.or_insert(exemptions(&label.value, &label.place)?);
        }
    }
    topology.properties = settings.properties;
    topology.syntax = Syntax::Compose;
    topology.script = settings.script.into();
    topology.find_host_files(&project.directory);
    topology.members().map_err(|error| {
        place_of(&error, project, &machines)
            .unwrap_or(&file)
            .problem(&error)
    })?;

    let place = project
        .extension
        .as_ref()
        .map_or(&file, |extension| &extension.place);
    let locate =
        |RuleProblem { keys, text }| place.problem(format!("x-mvm-ci.{}: {text}", keys.join(".")));
    let of_rules = topology.set_verdict(settings.verdict).map_err(locate)?;
    warnings.extend(of_rules.into_iter().map(locate));
    let workload = WorkloadTable::section(settings.workload, selection, &project.directory);
    let workload = workload.map_err(|problem| place.problem(problem))?;
    topology
        .set_workload(workload)
        .map_err(|bad| place.problem(bad.problem))?;
    let script = project.directory.join(
        topology
            .script
            .path
            .as_deref()
            .unwrap_or(Path::new(SCRIPT_FILE)),
    );
    let has_script = script.is_file();
    topology.change_containers(|container| container.lacks_shared_folder = !has_script);
    topology.properties.merge(&selection.properties);
    topology.change_containers(|container| container.skips_flush |= selection.no_flush);
    Ok(Definition {
        name: project.name.clone(),
        topology,
        script,
        compose_inputs: project.inputs.clone(),
        warnings: warnings.iter().map(Problem::to_string).collect(),
    })
}

/// Returns whether a name is within three letters of the exemption label, or of its last parts.
fn is_misspelt_label(name: &str) -> bool {
    let plain = name.to_lowercase().replace('-', "_");
    let is_near =
        |omitted: &str| strsim::osa_distance(&plain, &EXEMPTION_LABEL[omitted.len()..]) <= 3;
    name != EXEMPTION_LABEL && ["", "com.", "com.antithesis."].into_iter().any(is_near)
}

fn exemptions(label: &str, place: &Place) -> Result<Vec<Exemption>, Problem> {
    let parse = |word: &str| {
        let class = Exemption::ALL.into_iter().find(|it| it.name() == word);
        class.ok_or_else(|| {
            let (word, known) = (quoted(word), listed(Exemption::ALL.map(Exemption::name)));
            place.problem(format!("{EXEMPTION_LABEL}: {word} is not one of {known}"))
        })
    };
    let words = label.split(',').map(str::trim);
    words.filter(|word| !word.is_empty()).map(parse).collect()
}

fn check_platform(service: &Service) -> Result<(), Problem> {
    let own = arch::GUEST.debian;
    let Some(other) = service
        .architecture
        .as_ref()
        .filter(|stated| stated.value != own)
    else {
        return Ok(());
    };
    let text = format!(
        "`platform` names {}, but this host's machines are {own}",
        other.value
    );
    Err(other
        .place
        .problem(text)
        .remedy(format!("Use an image for linux/{own}")))
}

/// Names each machine after its service, or `SERVICE-1` and up for replicas. A service name that is
/// not a valid machine name is adapted, and the original remains a host name.
fn machine_names(project: &Project, file: &Place) -> Result<Machines, Problem> {
    let count: u64 = project
        .services
        .iter()
        .map(|service| u64::from(service.replicas))
        .sum();
    if !(1..=MACHINES_MAX as u64).contains(&count) {
        return Err(file.problem(format_args!(
            "the services have {count} replicas in all; they must have 1 to {MACHINES_MAX}"
        )));
    }
    let names = project.services.iter().map(|service| {
        let plain = service.name.replace('.', "-");
        let plain = plain.trim_end_matches(['-', '_']);
        let name = if plain.starts_with(|first: char| first.is_ascii_alphabetic()) {
            plain.to_owned()
        } else {
            format!("service-{plain}")
        };
        let machines = match service.replicas {
            1 => vec![name],
            count => (1..=count)
                .map(|number| format!("{name}-{number}"))
                .collect(),
        };
        (service.name.clone(), machines)
    });
    Ok(names.collect())
}

/// Returns the location of the service that `error` refers to.
fn place_of<'p>(
    error: &TopologyError,
    project: &'p Project,
    machines: &Machines,
) -> Option<&'p Place> {
    let machine = error.places().into_iter().next()?.into_iter().nth(1)?;
    let mut services = project.services.iter();
    Some(
        &services
            .find(|service| machines[&service.name].contains(&machine))?
            .place,
    )
}

/// Converts a compose error. [`FileError`] has a single location, so further problems are appended
/// to its message.
fn file_error(error: Error) -> FileError {
    let mut problems = error.problems.iter();
    let Some(first) = problems.next() else {
        unreachable!("an error has a problem");
    };
    let text = [first.text.clone()].into_iter().chain(first.remedy.clone());
    let remedy = (!error.services.is_empty()).then(|| {
        format!(
            "To run only the other services, add --without {}",
            error.services.join(",")
        )
    });
    let lines = [Vec::from_iter(text).join(". ")]
        .into_iter()
        .chain(problems.map(Problem::to_string))
        .chain(remedy);
    let (path, problem) = (first.place.file.clone(), Vec::from_iter(lines).join("\n"));
    FileError::Form {
        place: FilePlace {
            path,
            line: first.place.line,
            key: String::new(),
        },
        problem,
        suggestion: None,
    }
}
