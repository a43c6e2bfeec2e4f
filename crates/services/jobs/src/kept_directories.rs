//! What is known of the directories of a service whose job is gone: they stay on disk, and the next job of that
//! name goes on with the one that was current.

use serde::{Deserialize, Serialize};
use synod_controller::RecordDecodeError;
use synod_placement::{DataDirectories, Job};
use synod_spec::{Service, Template};

use crate::format::{Record, Stored};

/// Which directories a service had when its job vanished.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeptDirectories {
    /// What the manifest named.
    pub(crate) data: Template,
    pub(crate) directories: DataDirectories,
}

impl Stored for KeptDirectories {
    fn decode(bytes: &[u8]) -> Result<Self, RecordDecodeError> {
        crate::format::decode(bytes)
    }
}

/// The same as it is written.
#[derive(Serialize, Deserialize)]
pub(crate) struct Form {
    data: <Template as Record>::Form,
    directories: <DataDirectories as Record>::Form,
}

impl Record for KeptDirectories {
    type Form = Form;

    fn to_form(&self) -> Form {
        Form { data: self.data.to_form(), directories: self.directories.to_form() }
    }

    fn from_form(Form { data, directories }: Form) -> Self {
        let (data, directories) =
            (Template::from_form(data), DataDirectories::from_form(directories));
        Self { data, directories }
    }
}

impl KeptDirectories {
    /// Those of a service that begins anew. A rebuild that was under way then is not gone on with.
    pub(crate) fn of(self, spec: &Service) -> DataDirectories {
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
pub(crate) fn succeed(job: &Job, old: &Job) -> DataDirectories {
    if job.spec.data != old.spec.data {
        return DataDirectories::default();
    }
    let mut directories = old.directories.clone();
    let made = |job: &Job| (job.version.clone(), job.restart_nonce, job.spec.instances);
    if made(job) != made(old) {
        directories.abort_rebuild("the service was changed meanwhile");
    }
    directories
}
