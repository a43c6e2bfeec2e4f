//! The environment that an instance inherits from the `synod up` that created it.
//!
//! The daemon's own environment comes from a shell that may be long gone. So each apply carries its
//! caller's environment ([`SuppliedEnvironment`]). The node saves it ([`EnvironmentStore`]), and
//! the job refers to it by a random id. The values are kept in files that only this user can read.
//! They never appear in the store, logs, responses or arguments.

mod rollback;
mod store;
mod supplied_environment;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;

use synod_shim::{InstanceDirectory, MARK_VARIABLE};

pub use rollback::{RollbackCaller, RollbackEnvironmentError};
pub use store::{ApplyCaller, EnvironmentStore};
pub use supplied_environment::{EnvReference, SuppliedEnvironment, references};

/// Returns the full environment of an instance that is running on this node or has just exited.
///
/// Omits the variable that marks the instance's processes, so that a command started with this
/// environment outlives the instance. Secrets are placeholders.
///
/// # Errors
/// Fails if the instance's record cannot be read.
pub fn instance_environment(
    data_dir: &Path,
    app: &str,
    instance: &str,
) -> io::Result<Option<BTreeMap<String, String>>> {
    let directory = InstanceDirectory::new(data_dir, app, instance);
    let mut environment = match directory.environment()? {
        Some(environment) => environment,
        None => match directory.start_record()? {
            // An earlier release started the instance and did not record its environment.
            Some(start) => read_proc_environ(start.instance.pid)?,
            None => return Ok(None),
        },
    };
    environment.remove(MARK_VARIABLE);
    Ok(Some(environment))
}

/// Reads a process's initial environment, which the process may have partly overwritten.
fn read_proc_environ(pid: u32) -> io::Result<BTreeMap<String, String>> {
    let bytes = fs::read(format!("/proc/{pid}/environ"))?;
    let texts = bytes.split(|byte| *byte == 0).filter_map(|entry| str::from_utf8(entry).ok());
    let pairs = texts.filter_map(|text| text.split_once('='));
    Ok(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
}
