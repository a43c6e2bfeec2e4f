//! Describes an instance's container to its shim, and creates the directories that it mounts.

mod visible_paths;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use synod_container::{
    ContainerMount, ContainerNetwork, ContainerRoot, ContainerSpec, HIDDEN_DIRECTORIES, MountKind,
    find_runtime,
};
use synod_netns::{MeshMember, NetworkSpec};
use synod_spec::{App, Container, Mount, MountSource, NetworkMode, Service, path_on_node};

use crate::assignment_record::AssignmentRecord;
use crate::container::{DATA_PATH, hostname, is_meshed_sandbox};
use crate::resolved_service::ResolvedService;
use crate::start_check::InstanceStartError;
use crate::values::ValueDirectory;
use crate::volumes::{AppVolumes, create_private_dir};
use visible_paths::{SandboxLayout, VisiblePaths};

pub(crate) struct ContainerSpecBuilder<'a> {
    pub(crate) data_dir: &'a Path,
    pub(crate) app: &'a App,
    pub(crate) resolved: &'a ResolvedService,
    pub(crate) record: &'a AssignmentRecord,
    pub(crate) files: Option<&'a ValueDirectory>,
    pub(crate) command: &'a [String],
    pub(crate) environment: &'a BTreeMap<String, String>,
}

impl ContainerSpecBuilder<'_> {
    pub(crate) fn build(&self, container: &Container) -> Result<ContainerSpec, InstanceStartError> {
        let runtime = find_runtime().map_err(InstanceStartError::Shim)?;
        let hostname = hostname(&self.record.service, &self.record.instance);
        let mut mounts = self.implicit_mounts();
        for mount in &container.mounts {
            let (kind, target) = (self.source(mount)?, PathBuf::from(&mount.target));
            let read_only = mount.read_only || matches!(mount.source, MountSource::File(_));
            mounts.retain(|implicit| implicit.target != target);
            mounts.push(ContainerMount { kind, target, read_only });
        }
        if is_meshed_sandbox(&self.record.service) {
            mounts.extend(self.program_mounts(&mounts));
        }
        Ok(ContainerSpec {
            runtime,
            root: self.root(container),
            mounts,
            network: self.network(container, &hostname)?,
            hostname,
            hosts: container.hosts.clone(),
            cap_add: container.cap_add.clone(),
            cap_drop: container.cap_drop.clone(),
            read_only: container.read_only,
            without_init: container.without_init,
            shm_size: container.shm_size,
            ulimits: container.ulimits.clone(),
        })
    }

    fn root(&self, container: &Container) -> ContainerRoot {
        let Some((store, image)) = &self.resolved.image else {
            let hidden = self.private_directories().into_iter().chain(daemon_home());
            let volumes = container.mounts.iter().map(|mount| PathBuf::from(&mount.target));
            return ContainerRoot::Sandbox {
                hidden: hidden.filter(|dir| dir.is_dir()).collect(),
                allowed_sockets: container.meshed.then(|| volumes.collect()),
            };
        };
        ContainerRoot::Image {
            store: store.clone(),
            digest: image.digest.to_string(),
            // The manifest's entry point is already part of the command.
            entrypoint: container.entrypoint.as_ref().map(|_| Vec::new()),
            user: self.record.service.user.clone(),
            workdir: container.workdir.clone(),
        }
    }

    /// Returns Synod's directory and the `data` of the other services.
    fn private_directories(&self) -> Vec<PathBuf> {
        let own_data = self.own_data();
        let data = self.app.services.values().flat_map(Service::directories);
        let data = data.map(|dir| path_on_node(&dir, self.data_dir));
        let others: Vec<PathBuf> = data.filter(|dir| Some(dir) != own_data.as_ref()).collect();
        // A directory that its service creates later could not be hidden any more.
        others.iter().for_each(|dir| drop(create_private_dir(dir)));
        let rebuilt = others.iter().filter(|_| self.record.service.is_meshed());
        let rebuilt = rebuilt.flat_map(|dir| numbered_siblings(dir));
        let rebuilt = rebuilt.filter(|dir| Some(dir) != own_data.as_ref());
        others.iter().cloned().chain(rebuilt).chain([self.data_dir.to_owned()]).collect()
    }

    /// Returns the mounts of an empty `$HOME`, and of the hidden files that the program needs.
    fn program_mounts(&self, others: &[ContainerMount]) -> Vec<ContainerMount> {
        let service = &self.record.service;
        let mut paths = VisiblePaths::new(&service.dir, self.environment);
        if let Some(project) = self.app.path.parent().filter(|_| service.artifact.is_none()) {
            paths.add_project(project);
        }
        service.watch.iter().for_each(|path| paths.add(path));
        let values = service.env.keys().filter_map(|name| self.environment.get(name));
        self.command.iter().chain(values).for_each(|text| paths.add_named(text));

        let canonical = |path: PathBuf| path.canonicalize().unwrap_or(path);
        let covered = HIDDEN_DIRECTORIES.map(|(path, _)| PathBuf::from(path));
        let mut layout = SandboxLayout {
            covered: covered.into_iter().chain(daemon_home()).map(canonical).collect(),
            private: self.private_directories().into_iter().map(canonical).collect(),
            mounted: others.iter().map(|mount| canonical(mount.target.clone())).collect(),
        };
        let home = paths.home().map(|home| canonical(home.into())).filter(|it| layout.can_show(it));
        layout.covered.extend(home.clone());
        // A mount would bypass the permissions of the directories above it.
        let user = self.resolved.credentials();
        let mut mounts = paths.into_mounts(layout, |path| {
            let directory = if path.is_dir() { path } else { path.parent().unwrap_or(path) };
            user.is_none_or(|user| user.first_inaccessible(directory).is_none())
        });
        let kind = MountKind::Tmpfs { size: None };
        mounts.extend(home.map(|target| ContainerMount { kind, target, read_only: false }));
        mounts
    }

    fn own_data(&self) -> Option<PathBuf> {
        self.record.service.numbered_data_dir(self.record.slot, self.record.directory)
    }

    fn network(
        &self,
        container: &Container,
        hostname: &str,
    ) -> Result<ContainerNetwork, InstanceStartError> {
        Ok(match container.network {
            NetworkMode::Host => ContainerNetwork::Host,
            NetworkMode::None => ContainerNetwork::None,
            NetworkMode::Private => ContainerNetwork::Private(NetworkSpec {
                data_dir: self.data_dir.to_owned(),
                app: self.app.name.clone(),
                address: self.record.address.ok_or(InstanceStartError::NoAddress)?,
                hostname: hostname.to_owned(),
                hosts: container.hosts.clone(),
                mesh: container.meshed.then(|| MeshMember {
                    service: self.record.service.name.clone(),
                    listens_on_loopback: container.image.is_none(),
                }),
            }),
        })
    }

    /// Returns the mounts of `files`, `data` and a sandbox's `dir`.
    fn implicit_mounts(&self) -> Vec<ContainerMount> {
        let service = &self.record.service;
        let mut mounts = Vec::new();
        let mut add =
            |kind, target, read_only| mounts.push(ContainerMount { kind, target, read_only });
        if service.image().is_none() {
            add(
                MountKind::Bind(service.dir.clone()),
                service.dir.clone(),
                service.artifact.is_some(),
            );
        }
        match self.own_data() {
            Some(dir) if service.image().is_some() => {
                add(MountKind::Data(dir), DATA_PATH.into(), false);
            }
            Some(dir) => add(MountKind::Bind(dir.clone()), dir, false),
            None => {}
        }
        if let Some(files) = self.files.filter(|_| !service.files.is_empty()) {
            add(MountKind::Bind(files.files()), files.files_in_instance(), true);
        }
        mounts
    }

    fn source(&self, mount: &Mount) -> Result<MountKind, InstanceStartError> {
        let to_error =
            |dir: &Path, source| InstanceStartError::MountUnavailable { dir: dir.into(), source };
        Ok(match &mount.source {
            MountSource::Anonymous | MountSource::Volume { .. } => {
                let volumes = AppVolumes::new(self.data_dir, &self.app.name);
                let created = volumes.create(&self.record.service.name, self.record.slot, mount);
                MountKind::Volume(created.map_err(|error| to_error(volumes.path(), error))?)
            }
            MountSource::Bind(path) => {
                if path.try_exists().is_ok_and(|exists| !exists) {
                    // A database must not start empty because its files have moved.
                    if !self.app.path.exists() {
                        return Err(InstanceStartError::ProjectMoved(path.clone()));
                    }
                    fs::create_dir_all(path).map_err(|error| to_error(path, error))?;
                }
                MountKind::Bind(path.clone())
            }
            MountSource::File(name) => MountKind::Bind(
                self.files.map(|files| files.mounted_file(name)).unwrap_or_default(),
            ),
            MountSource::Tmpfs { size } => MountKind::Tmpfs { size: *size },
        })
    }
}

/// Returns the directories that rebuilds of a read model have created beside `dir`.
fn numbered_siblings(dir: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = dir.parent().into_iter().flat_map(fs::read_dir).flatten().flatten();
    entries.map(|entry| entry.path()).filter(move |path| {
        let number = path.extension().and_then(|it| it.to_str()?.parse::<u32>().ok());
        number.is_some() && path.with_extension("") == dir
    })
}

fn daemon_home() -> Option<PathBuf> {
    std::env::home_dir().filter(|home| home.parent().is_some())
}
