//! The directory state of a service whose job was deleted. The directories stay on disk, and the
//! next job of that name continues with the current one.

use serde::{Deserialize, Serialize};
use synod_controller::RecordDecodeError;
use synod_placement::{DataDirectories, Job};
use synod_spec::{Service, Template};

use crate::format::{HasRepr, StoredValue};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RetainedDirectories {
    /// The service's `data` setting.
    pub(crate) data: Template,
    pub(crate) directories: DataDirectories,
}

impl StoredValue for RetainedDirectories {
    fn decode(bytes: &[u8]) -> Result<Self, RecordDecodeError> {
        crate::format::decode(bytes)
    }
}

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
    /// Returns the directories for a recreated service. Aborts a rebuild that was in progress.
    pub(crate) fn restore_for(self, spec: &Service) -> DataDirectories {
        if spec.data.as_ref() != Some(&self.data) {
            return DataDirectories::default();
        }
        let mut directories = self.directories;
        directories.abort_rebuild("the service was taken down during the rebuild");
        directories
    }
}

/// Returns the directories for a job that replaces `old`. A change to the service aborts a rebuild
/// in progress, because the new program cannot use the old program's rows.
pub(crate) fn inherit_directories(job: &Job, old: &Job) -> DataDirectories {
    if job.spec.data != old.spec.data {
        return DataDirectories::default();
    }
    let mut directories = old.directories.clone();
    let identity = |job: &Job| (job.version.clone(), job.restart_nonce, job.spec.instances);
    if identity(job) != identity(old) {
        directories.abort_rebuild("the service was changed during the rebuild");
    }
    directories
}
