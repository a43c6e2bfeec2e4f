//! Runs commands in an instance's environment, for `exec:` probes and for users.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::process::Command;

use synod_shim::InstanceDirectory;
use synod_sys::spawn::configure_child;

use crate::assignment_record::AssignmentRecord;
use crate::caller_env::instance_environment;
use crate::run_as::ServiceUser;
use crate::values::load_secrets;

/// Returns a command with the working directory, environment and user of an instance that is
/// running on this node or has just exited. The caller sets up stdio and the process group.
/// For a container, the command runs inside it, so the container must be running.
///
/// Blocks while the user is looked up.
///
/// # Errors
/// Fails with `NotFound` if the instance does not exist. Also fails if its records cannot be read
/// or its user no longer exists, and with [`ValuesRemovedError`](crate::ValuesRemovedError).
pub fn instance_command(
    data_dir: &Path,
    app: &str,
    instance: &str,
    program: impl AsRef<OsStr>,
) -> io::Result<Command> {
    let (record, environment) = load(data_dir, app, instance)?;
    if record.service.container.is_some() {
        let start = InstanceDirectory::new(data_dir, app, instance).start_record()?;
        let start = start.ok_or_else(|| io::Error::other("its container is not running"))?;
        return synod_container::exec_command(start.shim.into(), program);
    }
    let run_as = record.service.user.as_deref().map(ServiceUser::find_blocking).transpose();
    let run_as = run_as.map_err(io::Error::other)?;
    let credentials = run_as.as_ref().and_then(ServiceUser::credentials).cloned();
    let mut command = Command::new(program);
    command.env_clear().envs(environment);
    configure_child(&mut command, &record.service.dir, credentials)?;
    Ok(command)
}

/// Returns an instance's environment, including its secrets.
///
/// # Errors
/// As [`instance_command`].
pub fn instance_variables(
    data_dir: &Path,
    app: &str,
    instance: &str,
) -> io::Result<BTreeMap<String, String>> {
    Ok(load(data_dir, app, instance)?.1)
}

fn load(
    data_dir: &Path,
    app: &str,
    instance: &str,
) -> io::Result<(AssignmentRecord, BTreeMap<String, String>)> {
    let directory = InstanceDirectory::new(data_dir, app, instance);
    let record: Option<AssignmentRecord> = directory.assignment()?;
    let environment = instance_environment(data_dir, app, instance)?;
    let (Some(record), Some(mut environment)) = (record, environment) else {
        let text = format!("instance {instance} is not running on this node");
        return Err(io::Error::new(io::ErrorKind::NotFound, text));
    };
    load_secrets(&directory, &record.service)?.fill(&mut environment);
    Ok((record, environment))
}
