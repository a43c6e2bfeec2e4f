//! Queries on a service's container settings.

use crate::{Image, Mount, MountSource, NetworkMode, Service};

impl Service {
    #[must_use]
    pub fn image(&self) -> Option<&Image> {
        self.container.as_ref()?.image.as_ref()
    }

    pub fn image_mut(&mut self) -> Option<&mut Image> {
        self.container.as_mut()?.image.as_mut()
    }

    /// Returns the digests of the service's image and artifact.
    pub fn digests(&self) -> impl Iterator<Item = &str> {
        let image = self.image().and_then(|image| image.digest.as_deref());
        let artifact = self.artifact.as_ref().and_then(|artifact| artifact.digest.as_deref());
        image.into_iter().chain(artifact)
    }

    /// Returns the network of the instances. A plain process uses the host's.
    #[must_use]
    pub fn network(&self) -> NetworkMode {
        self.container.as_ref().map_or(NetworkMode::Host, |container| container.network)
    }

    #[must_use]
    pub fn has_private_network(&self) -> bool {
        self.network() == NetworkMode::Private
    }

    /// Returns whether the instances have an identity in the mesh.
    #[must_use]
    pub fn is_meshed(&self) -> bool {
        self.container.as_ref().is_some_and(|container| container.meshed)
    }

    /// Returns the fixed port numbers that an instance binds on the host.
    pub fn fixed_host_ports(&self) -> impl Iterator<Item = u16> + '_ {
        let is_on_host = self.network() == NetworkMode::Host;
        self.ports.iter().filter(move |_| is_on_host).filter_map(|port| port.number)
    }

    #[must_use]
    pub fn mounts(&self) -> &[Mount] {
        self.container.as_ref().map_or(&[], |container| &container.mounts)
    }

    /// Returns the names of the volumes that the service writes to and does not share.
    pub fn exclusive_volumes(&self) -> impl Iterator<Item = &str> {
        self.writable_mounts().filter_map(|source| match source {
            MountSource::Volume { name, shared: false } => Some(name.as_str()),
            _ => None,
        })
    }

    /// Returns whether an instance writes to a volume that its successor cannot use at the same
    /// time.
    #[must_use]
    pub fn owns_volume(&self) -> bool {
        self.writable_mounts().any(|source| {
            matches!(source, MountSource::Anonymous | MountSource::Volume { shared: false, .. })
        })
    }

    pub(crate) fn writable_mounts(&self) -> impl Iterator<Item = &MountSource> {
        self.mounts().iter().filter(|mount| !mount.read_only).map(|mount| &mount.source)
    }
}
