//! Programs that run beside an instance, and just as it does: the checks of `exec:`, and what somebody runs
//! there by hand.

use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::process::Command;

use synod_shim::InstanceDirectory;
use synod_sys::spawn::configure_child;

use crate::assignment_record::AssignmentRecord;
use crate::caller_env::instance_environment;
use crate::run_as::ServiceUser;

/// A command that has the directory, the environment and the user of an instance that runs on this node or has just
/// ended there. What it reads and prints, and in which process group it is, the caller decides.
///
/// Blocks while the user is looked up.
///
/// # Errors
/// `NotFound` when the instance is not there; otherwise when its records can't be read, or its user has gone.
pub fn instance_command(
    data_dir: &Path,
    app: &str,
    instance: &str,
    program: impl AsRef<OsStr>,
) -> io::Result<Command> {
    let record: Option<AssignmentRecord> =
        InstanceDirectory::new(data_dir, app, instance).assignment()?;
    let environment = instance_environment(data_dir, app, instance)?;
    let (Some(record), Some(environment)) = (record, environment) else {
        let text = format!("instance {instance} does not run here");
        return Err(io::Error::new(io::ErrorKind::NotFound, text));
    };
    let run_as = record.service.user.as_deref().map(ServiceUser::find_blocking).transpose();
    let run_as = run_as.map_err(io::Error::other)?;
    let credentials = run_as.as_ref().and_then(ServiceUser::credentials).cloned();
    let mut command = Command::new(program);
    command.env_clear().envs(environment);
    configure_child(&mut command, &record.service.dir, credentials)?;
    Ok(command)
}
