//! The machines of one service.

use mvm_agent::container::{CPU_PERIOD_US, Options, Restart};
use mvm_compose::{Healthcheck, Project, Service};

use super::{
    Machines,
    extension::{ProjectExtension, ServiceExtension},
    mounts,
    networks::Networks,
};
use crate::{
    card::card_name,
    container::{Build, Condition, Container, HealthOverrides, Hook, Port},
    limits::CPUS_MAX,
    machine::MachineConfig,
};

/// A service's memory limit does not count the kernel and the agent.
const SYSTEM_MIB: u32 = 128;
/// Docker accepts no smaller limit, since no program could start within it.
const MEMORY_BYTES_MIN: u64 = 6 << 20;

pub(super) fn machines(
    project: &Project,
    service: &Service,
    own: &ServiceExtension,
    defaults: &ProjectExtension,
    machines: &Machines,
    networks: &Networks<'_>,
) -> Vec<MachineConfig> {
    let limit = service.memory.filter(|bytes| *bytes > 0).map(|bytes| {
        u32::try_from(bytes >> 20)
            .unwrap_or(u32::MAX)
            .saturating_add(SYSTEM_MIB)
    });
    let cpus = service
        .cpus
        .map(|cpus| (cpus.ceil() as u8).clamp(1, CPUS_MAX));
    let segments = Vec::from_iter(
        service
            .networks
            .iter()
            .map(|attachment| networks.of(attachment)),
    );
    let machine = |(name, replica): (&String, u32)| {
        let addresses = segments.iter().zip(1..);
        let addresses = addresses.filter_map(|(segment, place)| {
            Some((
                card_name(place),
                vec![*segment.addresses.get(name.as_str())?],
            ))
        });
        let config = MachineConfig {
            group: Some(service.name.clone()),
            memory_mib: own
                .memory_mib
                .or(limit)
                .or(defaults.memory_mib)
                .unwrap_or_else(Container::default_memory_mib),
            cpus: own.cpus.or(cpus).or(defaults.cpus).unwrap_or(1),
            segments: segments.iter().map(|segment| segment.number).collect(),
            addresses: addresses.collect(),
            collect: own.collect.clone(),
            ..MachineConfig::new(name)
        };
        let config = config.with_container(Container {
            hostname: service
                .hostname
                .clone()
                .or_else(|| valid_hostname(project, service, name)),
            names: names(project, service, replica, networks),
            default_gateway: segments.first().map(|segment| segment.gateway.into()),
            ..container(project, service, own, machines)
        });
        match own.data_disk_mib.or(defaults.data_disk_mib) {
            Some(mib) => config.with_data_disk_mib(mib),
            None => config,
        }
    };
    machines[&service.name]
        .iter()
        .zip(1..)
        .map(machine)
        .collect()
}

fn container(
    project: &Project,
    service: &Service,
    own: &ServiceExtension,
    machines: &Machines,
) -> Container {
    let of = |service: &str| machines.get(service).into_iter().flatten().cloned();
    let dependencies = service.depends_on.iter().flat_map(|dependency| {
        let condition = match dependency.value.condition {
            mvm_compose::Condition::Started => Condition::Started,
            mvm_compose::Condition::Healthy => Condition::Healthy,
            mvm_compose::Condition::Completed => Condition::Completed,
        };
        of(&dependency.value.service).map(move |machine| (machine, condition))
    });
    let mut awaited = project
        .services
        .iter()
        .flat_map(|other| &other.depends_on)
        .map(|dependency| &dependency.value);
    let must_complete = awaited.any(|dependency| {
        dependency.service == service.name
            && dependency.condition == mvm_compose::Condition::Completed
    });
    let published = service.ports.iter().map(|port| Port {
        number: port.target,
        is_udp: port.is_udp,
        published: Some(port.published.unwrap_or(0)),
    });
    let exposed = service.expose.iter().map(|number| Port {
        number: *number,
        is_udp: false,
        published: None,
    });
    let hooks = service.post_start.iter().map(|hook| Hook {
        command: hook.command.clone(),
        user: hook.user.clone(),
        working_dir: hook.working_dir.clone(),
        environment: hook.environment.clone(),
    });
    Container {
        entrypoint: service.entrypoint.clone(),
        command: service.command.clone(),
        user: service.user.clone(),
        working_dir: service.working_dir.clone(),
        depends_on: dependencies.collect(),
        place: Some(
            service
                .build
                .as_ref()
                .unwrap_or(&service.image.place)
                .to_string(),
        ),
        build: match service.builds.last() {
            None => Build::No,
            Some(own) if own.has_generated_name => Build::Unnamed,
            Some(_) => Build::Named,
        },
        builds: service.builds.clone(),
        environment: service.environment.clone(),
        groups: service.group_add.clone(),
        domain: service.domainname.clone(),
        links: service
            .links
            .iter()
            .flat_map(|(other, alias)| of(other).map(|machine| (alias.clone(), machine)))
            .collect(),
        hosts: service
            .extra_hosts
            .iter()
            .map(|(name, address)| (*address, name.clone()))
            .collect(),
        is_of_compose: true,
        ports: published.chain(exposed).collect(),
        mounts: service
            .mounts
            .iter()
            .map(|mount| mounts::convert(&mount.value))
            .collect(),
        health: service.healthcheck.as_ref().map(health).unwrap_or_default(),
        stop_signal: service.stop_signal.clone(),
        stop_grace: service.stop_grace_period,
        options: options(service, own),
        post_start: hooks.collect(),
        is_one_shot: own.one_shot || own.once || must_complete,
        runs_once: own.once,
        ..Container::new(&service.image.value)
    }
}

fn options(service: &Service, own: &ServiceExtension) -> Options {
    // A size in the service's own `x-mvm-ci` replaces its limit.
    let memory = service.memory.filter(|_| own.memory_mib.is_none());
    let cpus = service.cpus.filter(|_| own.cpus.is_none());
    let quota = cpus.map(|cpus| (cpus * f64::from(CPU_PERIOD_US)).round() as u64);
    let domain = service
        .domainname
        .iter()
        .map(|name| ("kernel.domainname".to_owned(), name.clone()));
    Options {
        init: service.init,
        read_only: service.read_only,
        tty: service.tty,
        stdin_open: service.stdin_open,
        restart: match service.restart {
            mvm_compose::Restart::No => Restart::Never,
            mvm_compose::Restart::OnFailure(most) => {
                Restart::OnFailure(most.filter(|most| *most > 0))
            }
            mvm_compose::Restart::Always => Restart::Always,
        },
        limits: service
            .ulimits
            .iter()
            .map(|limit| (limit.name.clone(), (limit.soft, limit.hard)))
            .collect(),
        sysctls: domain.chain(service.sysctls.clone()).collect(),
        shm_bytes: service.shm_size.filter(|bytes| *bytes > 0),
        memory_bytes: memory.filter(|bytes| *bytes >= MEMORY_BYTES_MIN),
        cpu_quota_us: quota.filter(|quota| *quota > 0),
    }
}

fn health(check: &Healthcheck) -> HealthOverrides {
    HealthOverrides {
        command: if check.disabled {
            Some(Vec::new())
        } else {
            check.command.clone()
        },
        interval: check.interval,
        timeout: check.timeout,
        start_period: check.start_period,
        start_interval: check.start_interval,
        retries: check.retries,
    }
}

/// Returns a host name for a machine whose name has underscores, which parsers of URLs refuse.
fn valid_hostname(project: &Project, service: &Service, machine: &str) -> Option<String> {
    let mut hostname = machine.contains('_').then(|| machine.replace('_', "-"))?;
    let others = project
        .services
        .iter()
        .filter(|other| other.name != service.name);
    let taken = Vec::from_iter(others.flat_map(|other| {
        let aliases = other.networks.iter().flat_map(|network| &network.aliases);
        aliases
            .chain(&other.hostname)
            .chain(&other.container_name)
            .chain([&other.name])
    }));
    while taken
        .iter()
        .any(|name| name.eq_ignore_ascii_case(&hostname))
    {
        hostname.push_str("-0");
    }
    Some(hostname)
}

/// Returns all names by which Docker's DNS server finds a replica, each on its network.
fn names(
    project: &Project,
    service: &Service,
    replica: u32,
    networks: &Networks<'_>,
) -> Vec<(String, Option<u8>)> {
    let container = service
        .container_name
        .clone()
        .unwrap_or_else(|| format!("{}-{}-{replica}", project.name, service.name));
    let qualified = service
        .hostname
        .as_ref()
        .zip(service.domainname.as_ref())
        .map(|(host, domain)| format!("{host}.{domain}"));
    let everywhere = Vec::from_iter(
        [service.name.clone(), container]
            .into_iter()
            .chain(service.hostname.clone())
            .chain(qualified),
    );
    let mut names = Vec::new();
    for attachment in &service.networks {
        let segment = networks.of(attachment);
        for name in everywhere.iter().chain(&attachment.aliases) {
            names.extend(
                [name.clone(), format!("{name}.{}", segment.full_name)]
                    .map(|name| (name, Some(segment.number))),
            );
        }
    }
    names
}
