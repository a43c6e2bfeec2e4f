//! Delivers configurations and secrets to an instance, as variables, arguments and files.
//!
//! Secrets never reach a disk. The recorded environment has a placeholder for each one, and the
//! values are in the instance's [`ValueDirectory`] on tmpfs.

mod directory;
mod record;
mod resolved;

use std::collections::BTreeMap;
use std::io;

use synod_document::ConfigContent;
use synod_placement::{ConfigBinding, Job};
use synod_spec::Template;
use synod_store::BoxFuture;

pub(crate) use directory::ValueDirectory;
pub(crate) use record::{ValuesRecord, load_secrets, remove_values};
pub(crate) use resolved::{ResolvedValues, SecretTexts};

/// The variable that names the directory of a service's `files`.
pub(crate) const FILES_VARIABLE: &str = "SYNOD_FILES";

/// Provides the versions that a job names. Errors become status reasons, and the agent retries.
pub trait ValueSource: Send + Sync {
    fn config<'a>(&'a self, binding: &'a ConfigBinding)
    -> BoxFuture<'a, io::Result<ConfigContent>>;

    fn secret<'a>(
        &'a self,
        app: &'a str,
        name: &'a str,
        version: u64,
    ) -> BoxFuture<'a, io::Result<Vec<u8>>>;

    /// Returns the complete `env` table of `job`, if this node's store redacts it.
    fn env<'a>(&'a self, _job: &'a Job) -> BoxFuture<'a, io::Result<Option<EnvTable>>> {
        Box::pin(async { Ok(None) })
    }
}

/// A service's `env`, by variable.
pub type EnvTable = BTreeMap<String, Template>;

/// The source of an agent that was given none.
pub(crate) struct NoValues;

impl ValueSource for NoValues {
    fn config(&self, _: &ConfigBinding) -> BoxFuture<'_, io::Result<ConfigContent>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    fn secret(&self, _: &str, _: &str, _: u64) -> BoxFuture<'_, io::Result<Vec<u8>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }
}

/// The files and secrets of an instance were removed, normally because it has ended.
/// [`restore_values`](crate::restore_values) writes them again.
#[derive(Debug, thiserror::Error)]
#[error("its files and secrets have been removed")]
pub struct ValuesRemovedError;

impl ValuesRemovedError {
    #[must_use]
    pub fn is_cause_of(error: &io::Error) -> bool {
        matches!(error.get_ref(), Some(cause) if cause.is::<Self>())
    }
}
