//! What is known of the directories of a service whose job is gone: they stay on disk, and the next job of that
//! name goes on with the one that was current.

use serde::{Deserialize, Serialize};
use synod_controller::RecordDecodeError;
use synod_placement::{DataDirectories, Job};
use synod_spec::{Service, Template};

use crate::format::{HasRepr, StoredValue};

/// Which directories a service had when its job vanished.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RetainedDirectories {
    /// What the manifest named.
    pub(crate) data: Template,
    pub(crate) directories: DataDirectories,
}

impl StoredValue for RetainedDirectories {
    fn decode(bytes: &[u8]) -> Result<Self, RecordDecodeError> {
        crate::format::decode(bytes)
    }
}

/// The same as it is written.
#[derive(Serialize, Deserialize)]
pub(crate) struct RetainedDirectoriesRepr {
    data: <Template as HasRepr>::Repr,
    directories: <DataDirectories as HasRepr>::Repr,
}

impl HasRepr for RetainedDirectories {
    type Repr = RetainedDirectoriesRepr;

    fn to_repr(&self) -> RetainedDirectoriesRepr {
        RetainedDirectoriesRepr {
            data: self.data.to_repr(),
            directories: self.directories.to_repr(),
        }
    }

    fn from_repr(RetainedDirectoriesRepr { data, directories }: RetainedDirectoriesRepr) -> Self {
        let (data, directories) =
            (Template::from_repr(data), DataDirectories::from_repr(directories));
        Self { data, directories }
    }
}

impl RetainedDirectories {
    /// Those of a service that begins anew. A rebuild that was under way then is not gone on with.
    pub(crate) fn restore_for(self, spec: &Service) -> DataDirectories {
        if spec.data.as_ref() != Some(&self.data) {
            return DataDirectories::default();
        }
        let mut directories = self.directories;
        directories.abort_rebuild("the service was taken down meanwhile");
        directories
    }
}

/// Those of a job that takes the place of `old`. Rows that the old program made are of no use to a new one, so
/// that a rebuild which is under way comes to nothing when the service changes.
pub(crate) fn inherit_directories(job: &Job, old: &Job) -> DataDirectories {
    if job.spec.data != old.spec.data {
        return DataDirectories::default();
    }
    let mut directories = old.directories.clone();
    let identity = |job: &Job| (job.version.clone(), job.restart_nonce, job.spec.instances);
    if identity(job) != identity(old) {
        directories.abort_rebuild("the service was changed meanwhile");
    }
    directories
}
