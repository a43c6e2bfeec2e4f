//! Looking at a data directory without starting its member.

use std::io;
use std::path::Path;

use synod_base::Time;
use synod_replica::{RecoveryReport, Replica, StoreIdentity};
use synod_sys::lock::LockFile;

use crate::beginning::Beginning;
use crate::directory::Directory;
use crate::divergence::marker;
use crate::member::OpenError;

/// What a start would find.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inspection {
    /// Whose data the directory holds.
    pub identity: StoreIdentity,
    /// What was read back, and what is damaged.
    pub report: RecoveryReport,
    /// Why the member does not start from it any more, if the others have refused it or it has diverged.
    pub refusal: Option<String>,
}

/// Whose data the directory `path` holds; `None` when it is empty or missing. It may be in use.
///
/// # Errors
/// When the directory can't be read, or does not say whose it is.
pub fn identity(path: &Path) -> Result<Option<StoreIdentity>, OpenError> {
    let directory = match Directory::new(path) {
        Ok(directory) => directory,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(OpenError::Directory { path: path.to_owned(), source }),
    };
    let data = |source| OpenError::Data { path: path.to_owned(), source };
    StoreIdentity::read(&directory).map_err(data)
}

/// Reads the data directory `path` as a start would, and leaves it as it is.
///
/// # Errors
/// When the directory is in use, damaged, of another release, or can't be read.
pub fn inspect(path: &Path) -> Result<Inspection, OpenError> {
    let in_directory = |source| OpenError::Directory { path: path.to_owned(), source };
    let _lock = LockFile::acquire(&path.join("lock"))?;
    let directory = Directory::new(path).map_err(in_directory)?;
    let fresh = Beginning::alone().map_err(OpenError::System)?.fresh;
    // What it wants done is not done.
    let (replica, _) = Replica::open(Time::ZERO, Default::default(), fresh, 0, &directory)
        .map_err(|source| OpenError::Data { path: path.to_owned(), source })?;
    let identity = replica.identity();
    let refusal = synod_net::refusal(identity.member, path).map_err(in_directory)?;
    let refusal = marker::read(path, identity.member).map_err(in_directory)?.or(refusal);
    Ok(Inspection { identity, report: replica.recovery_report().clone(), refusal })
}
