//! Describes an instance's container to its shim, and creates the directories that it mounts.

use std::fs;
use std::path::{Path, PathBuf};

use synod_container::{
    ContainerMount, ContainerNetwork, ContainerRoot, ContainerSpec, MountKind, find_runtime,
};
use synod_netns::NetworkSpec;
use synod_spec::{App, Container, Mount, MountSource, NetworkMode, Service, path_on_node};

use crate::assignment_record::AssignmentRecord;
use crate::container::{DATA_PATH, hostname};
use crate::resolved_service::ResolvedService;
use crate::start_check::InstanceStartError;
use crate::values::ValueDirectory;
use crate::volumes::{AppVolumes, create_private_dir};

pub(crate) struct ContainerSpecBuilder<'a> {
    pub(crate) data_dir: &'a Path,
    pub(crate) app: &'a App,
    pub(crate) resolved: &'a ResolvedService,
    pub(crate) record: &'a AssignmentRecord,
    pub(crate) files: Option<&'a ValueDirectory>,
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
            return ContainerRoot::Sandbox { hidden: self.hidden_directories() };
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

    fn hidden_directories(&self) -> Vec<PathBuf> {
        let own_data = self.own_data();
        let data = self.app.services.values().flat_map(Service::directories);
        let data = data.map(|dir| path_on_node(&dir, self.data_dir));
        let others: Vec<PathBuf> = data.filter(|dir| Some(dir) != own_data.as_ref()).collect();
        // A directory that its service creates later could not be hidden any more.
        others.iter().for_each(|dir| drop(create_private_dir(dir)));
        let home = std::env::home_dir().filter(|home| home.parent().is_some());
        let hidden = others.into_iter().chain(home).chain([self.data_dir.to_owned()]);
        hidden.filter(|dir| dir.is_dir()).collect()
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
