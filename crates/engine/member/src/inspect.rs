//! Looking at a data directory without starting its member.

use std::io;
use std::path::Path;

use synod_base::Time;
use synod_replica::{RecoveryReport, Replica, StoreIdentity};
use synod_sys::lock::LockFile;

use crate::bootstrap::ClusterBootstrap;
use crate::directory::OfflineDirectory;
use crate::divergence::marker;
use crate::member::OpenMemberError;

/// What a start would find.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryInspection {
    /// Whose data the directory holds.
    pub identity: StoreIdentity,
    /// What was read back, and what is damaged.
    pub report: RecoveryReport,
    /// Why the member does not start from it any more, if the others have refused it or it has diverged.
    pub rejection: Option<String>,
}

/// Whose data the directory `path` holds; `None` when it is empty or missing. It may be in use.
///
/// # Errors
/// When the directory can't be read, or does not say whose it is.
pub fn identity(path: &Path) -> Result<Option<StoreIdentity>, OpenMemberError> {
    let directory = match OfflineDirectory::new(path) {
        Ok(directory) => directory,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(OpenMemberError::Directory { path: path.to_owned(), source }),
    };
    let data_error = |source| OpenMemberError::Data { path: path.to_owned(), source };
    StoreIdentity::read(&directory).map_err(data_error)
}

/// Reads the data directory `path` as a start would, and leaves it as it is.
///
/// # Errors
/// When the directory is in use, damaged, of another release, or can't be read.
pub fn inspect(path: &Path) -> Result<DirectoryInspection, OpenMemberError> {
    let directory_error = |source| OpenMemberError::Directory { path: path.to_owned(), source };
    let _lock = LockFile::acquire(&path.join("lock"))?;
    let directory = OfflineDirectory::new(path).map_err(directory_error)?;
    let fresh = ClusterBootstrap::single_member().map_err(OpenMemberError::System)?.fresh;
    // What it wants done is not done.
    let (replica, _) = Replica::open(Time::ZERO, Default::default(), fresh, 0, &directory)
        .map_err(|source| OpenMemberError::Data { path: path.to_owned(), source })?;
    let identity = replica.identity();
    let rejection = synod_net::stored_rejection(identity.member, path).map_err(directory_error)?;
    let rejection = marker::read(path, identity.member).map_err(directory_error)?.or(rejection);
    Ok(DirectoryInspection { identity, report: replica.recovery_report().clone(), rejection })
}
