//! The caller's surroundings: what an instance inherits from the `synod up` that made it.
//!
//! A daemon is started once, by a shell that is closed long ago. So an apply brings the environment of its
//! caller along ([`SuppliedEnvironment`]), the node keeps it ([`EnvironmentStore`]), and the job that it is for
//! names it by a random id. Values are in files that only this user can read. They never get into the store,
//! the log, an answer or an argument.

mod caller;
mod store;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;

use synod_shim::{InstanceDirectory, MARK_VARIABLE};

pub use caller::{EnvReference, SuppliedEnvironment, references};
pub use store::{ApplyCaller, EnvironmentStore};

/// The whole environment that an instance was started with, if it runs on this node or has just ended
/// there: what it inherited, what Synod told it, and what its manifest says.
///
/// The variable by which Synod finds the processes of an instance is left out. A command that is started
/// with the rest is not taken for one of them, and outlives the instance.
///
/// # Errors
/// When the record of it can't be read.
pub fn instance_environment(
    data_dir: &Path,
    app: &str,
    instance: &str,
) -> io::Result<Option<BTreeMap<String, String>>> {
    let directory = InstanceDirectory::new(data_dir, app, instance);
    let mut environment = match directory.environment()? {
        Some(environment) => environment,
        None => match directory.start_record()? {
            // An earlier release started it, and kept no record.
            Some(start) => read_proc_environ(start.instance.pid)?,
            None => return Ok(None),
        },
    };
    environment.remove(MARK_VARIABLE);
    Ok(Some(environment))
}

/// What a process was given at its start, as far as it has not written over it.
fn read_proc_environ(pid: u32) -> io::Result<BTreeMap<String, String>> {
    let bytes = fs::read(format!("/proc/{pid}/environ"))?;
    let texts = bytes.split(|byte| *byte == 0).filter_map(|entry| str::from_utf8(entry).ok());
    let pairs = texts.filter_map(|text| text.split_once('='));
    Ok(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
}
