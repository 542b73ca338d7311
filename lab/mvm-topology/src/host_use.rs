//! Finds all that a test uses of the host. Patterns name every field, so that a new one does not
//! compile until it is classified here.

use std::{collections::BTreeSet, fmt, path::PathBuf};

use mvm_oci::Source;

use crate::{
    container::{Container, Content},
    definition::Definition,
    image::{ImageChanges, ImageContents},
    machine::{MachineConfig, Upgrade},
    provision::{GuestContent, Provision},
    topology::Topology,
    workload::{ClientPlan, ClientSection, Driver},
};

/// The use of a path of the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathRole {
    /// Goes into an image: a program or its bare name, a layout, an archive or a build context.
    Image,
    /// A file or directory that a run copies into a machine.
    Copied,
    /// The script, which may not exist.
    Script,
    /// The directory in which clients start. A program's arguments may name more paths.
    ClientDirectory,
    /// No machine or client reads it.
    Unused,
}

/// A use of the host other than paths, the script, and the packages and registries of images.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HostAccess {
    /// The commands of `build`.
    Build,
    /// A container engine's build, whose flags may name more paths and secrets.
    ImageBuild,
    /// A client that is not built in.
    ClientProgram,
    /// A user's model or checker, which runs on the host in deterministic runs too.
    Model,
    /// The host's network.
    Gateway,
    /// The internet, and the addresses of `network_allow`.
    PublicNetwork,
    /// A port of the host, which only `mvm-ci up` opens.
    PublishedPort,
}

impl fmt::Display for HostAccess {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            HostAccess::Build => "a build on the host",
            HostAccess::ImageBuild => "a build of a container image",
            HostAccess::ClientProgram => "a client program",
            HostAccess::Model => "a model on the host",
            HostAccess::Gateway => "the host's network",
            HostAccess::PublicNetwork => "the public network",
            HostAccess::PublishedPort => "a port of the host",
        })
    }
}

impl Definition {
    /// Like [`Topology::visit_paths`], with the script and the inputs of a compose project.
    pub fn visit_paths(&mut self, visit: &mut dyn FnMut(PathRole, &mut PathBuf)) {
        let Definition {
            topology,
            script,
            compose_inputs,
            name: _,
            warnings: _,
        } = self;
        topology.visit_paths(visit);
        visit(PathRole::Script, script);
        for path in compose_inputs {
            visit(PathRole::Unused, path);
        }
    }
}

impl Topology {
    /// Lets `visit` change each path of the host. A path may be relative, and may recur.
    pub fn visit_paths(&mut self, visit: &mut dyn FnMut(PathRole, &mut PathBuf)) {
        let access = &mut BTreeSet::new();
        Visitor { visit, access }.topology(self);
    }

    /// Returns the paths of [`Topology::visit_paths`].
    pub fn paths(&self) -> Vec<(PathRole, PathBuf)> {
        let (mut copy, mut paths) = (self.clone(), Vec::new());
        copy.visit_paths(&mut |role, path| paths.push((role, path.clone())));
        paths
    }

    /// Returns its other uses of the host, each once.
    pub fn host_access(&self) -> Vec<HostAccess> {
        let (visit, access) = (&mut |_, _: &mut PathBuf| {}, &mut BTreeSet::new());
        Visitor { visit, access }.topology(&mut self.clone());
        access.iter().copied().collect()
    }
}

struct Visitor<'a> {
    visit: &'a mut dyn FnMut(PathRole, &mut PathBuf),
    access: &'a mut BTreeSet<HostAccess>,
}

impl Visitor<'_> {
    fn topology(&mut self, topology: &mut Topology) {
        let Topology {
            machines,
            image,
            workload,
            builds,
            memory: _,
            segments: _,
            boot_timeout: _,
            wall_clock: _,
            script: _,
            faults: _,
            properties: _,
            verdict: _,
            syntax: _,
            warnings: _,
        } = topology;
        // Only the image of a member has a container.
        let ImageContents {
            programs,
            renamed_programs,
            kind: _,
            suite: _,
            modules: _,
            container: _,
            packages: _,
            firewall: _,
        } = image;
        for program in programs {
            *program = self.image_path(program);
        }
        for (host, _) in renamed_programs {
            (self.visit)(PathRole::Image, host);
        }
        for machine in machines {
            self.machine(machine);
        }
        for build in builds {
            self.access.insert(HostAccess::Build);
            let mut directory = build.directory().to_owned();
            (self.visit)(PathRole::Unused, &mut directory);
            build.directory = directory.into();
        }
        match workload.as_mut().map(|workload| &mut workload.driver) {
            Some(Driver::Clients(section)) => self.clients(section),
            Some(Driver::Commands(_)) | None => {}
        }
    }

    fn clients(&mut self, section: &mut ClientSection) {
        let ClientSection {
            client,
            folder,
            model,
            checker,
            kind: _,
            port: _,
            ports: _,
            user: _,
            password: _,
            database: _,
            consistency: _,
            reads: _,
            at_least_once: _,
            request_progress: _,
            preload: _,
        } = section;
        let is_built_in = matches!(client, ClientPlan::BuiltIn(_));
        self.note(HostAccess::ClientProgram, !is_built_in);
        self.note(HostAccess::Model, model.is_some() || !checker.is_empty());
        (self.visit)(PathRole::ClientDirectory, folder);
    }

    fn machine(&mut self, machine: &mut MachineConfig) {
        let MachineConfig {
            gateway,
            public_network,
            container,
            provision,
            upgrades,
            name: _,
            group: _,
            is_router: _,
            memory_mib: _,
            cpus: _,
            segments: _,
            addresses: _,
            routes: _,
            data_disk: _,
            data_disk_mib: _,
            disks_mib: _,
            services: _,
            first_start: _,
            image: _,
            packages: _,
            aliases: _,
            disabled_units: _,
            owners: _,
            collect: _,
            version: _,
        } = machine;
        self.note(HostAccess::Gateway, *gateway);
        self.note(HostAccess::PublicNetwork, public_network.is_some());
        let Provision {
            files,
            units: _,
            users: _,
            environment: _,
        } = provision;
        for file in files.values_mut() {
            match &mut file.content {
                GuestContent::Host(path) => (self.visit)(PathRole::Copied, path),
                GuestContent::Text(_) => {}
            }
        }
        if let Some(container) = container {
            self.container(container);
        }
        for Upgrade {
            config,
            image,
            version: _,
        } in upgrades
        {
            let ImageChanges {
                programs,
                suite: _,
                packages: _,
            } = image;
            for program in programs.values_mut() {
                (self.visit)(PathRole::Image, program);
            }
            self.machine(config);
        }
    }

    fn container(&mut self, container: &mut Container) {
        let Container {
            image,
            builds,
            ports,
            mounts,
            entrypoint: _,
            command: _,
            user: _,
            working_dir: _,
            depends_on: _,
            digest: _,
            place: _,
            build: _,
            environment: _,
            groups: _,
            hostname: _,
            domain: _,
            names: _,
            links: _,
            hosts: _,
            is_of_compose: _,
            default_gateway: _,
            shared_mounts: _,
            lacks_shared_folder: _,
            lacks_sdk: _,
            is_sandbox: _,
            health: _,
            stop_signal: _,
            stop_grace: _,
            options: _,
            post_start: _,
            is_one_shot: _,
            runs_once: _,
            skips_flush: _,
        } = container;
        if let Ok(source) = image.parse::<Source>()
            && let Some(old) = source.path().and_then(|path| path.to_str())
            && let new = self.image_path(old)
            && new != old
            && let Some((kind, rest)) = source.to_string().split_once(':')
        {
            *image = format!("{kind}:{}", rest.replacen(old, &new, 1));
        }
        self.note(HostAccess::ImageBuild, !builds.is_empty());
        for build in builds.iter_mut().filter(|it| it.context.starts_with('/')) {
            build.context = self.image_path(&build.context);
        }
        let publishes = ports.iter().any(|port| port.published.is_some());
        self.note(HostAccess::PublishedPort, publishes);
        for mount in mounts {
            match &mut mount.content {
                Content::Host(path) => (self.visit)(PathRole::Copied, path),
                Content::NewFolder(path) => (self.visit)(PathRole::Unused, path),
                Content::Volume { .. } | Content::Text { .. } | Content::Memory { .. } => {}
            }
        }
    }

    fn image_path(&mut self, text: &str) -> String {
        let mut path = PathBuf::from(text);
        (self.visit)(PathRole::Image, &mut path);
        path.to_string_lossy().into_owned()
    }

    fn note(&mut self, access: HostAccess, is_used: bool) {
        self.access.extend(is_used.then_some(access));
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use super::{HostAccess::*, *};
    use crate::definition::Selection;

    const TOPOLOGY: &str = "build.bin = 'make'
        image.programs = ['bin/a']
        workload = { kind = 'set', program = ['./client'], port = 1 }
        machines.c = { image = 'oci:layout:tag', network = 'public' }
        [machines.n]
        gateway = true
        files.'/f'.host = 'bin/f'
        upgrades = [{ version = '2', programs = ['bin/2/a'], files.'/f'.host = 'bin/g' }]";
    const COMPOSE: &str =
        "services: { a: { build: ., ports: ['80:80'], volumes: ['.:/a', './new:/b'] } }";

    #[test]
    fn every_use_of_the_host_is_found() {
        for (name, text, access) in [
            (
                "t.toml",
                TOPOLOGY,
                &[Build, ClientProgram, Gateway, PublicNetwork][..],
            ),
            ("compose.yaml", COMPOSE, &[ImageBuild, PublishedPort]),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let old = directory.path().canonicalize().unwrap();
            fs::write(old.join(name), text).unwrap();
            let mut test = Definition::read(&old.join(name), &Selection::default()).unwrap();
            assert_eq!(test.topology.host_access(), access);
            // These are only parts of messages.
            test.warnings.clear();
            test.topology.change_containers(|it| it.place = None);
            let old = old.to_str().unwrap();
            let expected = format!("{test:?}").replace(old, "/moved");
            let moved = |path: &Path| path.to_str().unwrap().replace(old, "/moved");
            test.visit_paths(&mut |_, path| *path = moved(path).into());
            assert_eq!(format!("{test:?}"), expected);
        }
    }
}
