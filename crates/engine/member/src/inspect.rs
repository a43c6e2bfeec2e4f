//! Inspects a data directory without starting its member.

use std::io;
use std::path::Path;

use synod_base::Time;
use synod_replica::{RecoveryReport, Replica, StoreIdentity};
use synod_sys::lock::LockFile;

use crate::bootstrap::ClusterBootstrap;
use crate::directory::OfflineDirectory;
use crate::divergence::marker;
use crate::member::OpenMemberError;

/// The result of a dry run of recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryInspection {
    pub identity: StoreIdentity,
    pub report: RecoveryReport,
    /// The reason why the member can no longer start, if its peers rejected it or it has diverged.
    pub rejection: Option<String>,
}

/// Returns the identity stored in `path`, or `None` if the directory is empty or missing. The
/// directory may be in use.
///
/// # Errors
/// Fails if the directory cannot be read or has no valid identity.
pub fn identity(path: &Path) -> Result<Option<StoreIdentity>, OpenMemberError> {
    let directory = match OfflineDirectory::new(path) {
        Ok(directory) => directory,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(OpenMemberError::Directory { path: path.to_owned(), source }),
    };
    let data_error = |source| OpenMemberError::Data { path: path.to_owned(), source };
    StoreIdentity::read(&directory).map_err(data_error)
}

/// Runs recovery on the data directory `path` without modifying it.
///
/// # Errors
/// Fails if the directory is in use, corrupt, unreadable, or from an incompatible release.
pub fn inspect(path: &Path) -> Result<DirectoryInspection, OpenMemberError> {
    let directory_error = |source| OpenMemberError::Directory { path: path.to_owned(), source };
    let _lock = LockFile::acquire(&path.join("lock"))?;
    let directory = OfflineDirectory::new(path).map_err(directory_error)?;
    let fresh = ClusterBootstrap::single_member().map_err(OpenMemberError::System)?.config;
    // Discard the outputs, so that nothing is written.
    let (replica, _) = Replica::open(Time::ZERO, Default::default(), fresh, 0, &directory)
        .map_err(|source| OpenMemberError::Data { path: path.to_owned(), source })?;
    let identity = replica.identity();
    let rejection = synod_net::stored_rejection(identity.member, path).map_err(directory_error)?;
    let rejection = marker::read(path, identity.member).map_err(directory_error)?.or(rejection);
    Ok(DirectoryInspection { identity, report: replica.recovery_report().clone(), rejection })
}
