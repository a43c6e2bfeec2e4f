//! The paths and names that a container sees, and the cleanup after it.

use synod_shim::InstanceDirectory;
use synod_spec::Service;
pub(crate) use synod_spec::{DATA_PATH, FILES_PATH};

const HOSTNAME_BYTES_MAX: usize = 63;

/// Returns whether the service is a plain process that the mesh has moved into a sandbox.
pub(crate) fn is_meshed_sandbox(service: &Service) -> bool {
    service.is_meshed() && service.image().is_none()
}

pub(crate) fn hostname(service: &Service, instance: &str) -> String {
    let chosen = service.container.as_ref().and_then(|container| container.hostname.as_deref());
    // The end of an id is what makes it unique.
    let shortened = instance.get(instance.len().saturating_sub(HOSTNAME_BYTES_MAX)..);
    chosen.or(shortened).unwrap_or(instance).to_owned()
}

/// Removes the writable layer that a killed shim has left. Blocks.
pub(crate) fn clean_up(directory: &InstanceDirectory) {
    if let Err(error) = synod_container::clean_up(directory.path()) {
        let path = directory.path().display();
        tracing::warn!(%path, %error, "failed to remove the container's files");
    }
}
