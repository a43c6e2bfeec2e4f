//! Decides whether a test runs on the services' real `data` directories or on a copy.

use anyhow::{Context, Result};
use synod_agent::AppVolumes;
use synod_cli_session::CliSession;
use synod_datadir::{DataDir, test_only, test_sandbox};
use synod_isolation::{DataCopy, RealApp, check_references, protect_binds, resolve, sandbox};
use synod_operation::{Failure, FailureKind};
use synod_spec::App;

use super::mounts::{self, SandboxMounts};
use super::{TestArgs, persistent_copy};
use crate::{caller_env, config_sources};

const CANNOT_ISOLATE: &str = "cannot test on a copy of the data (--in-place uses the real data)";

/// Gives the app a copy of its `data` if the data directory is used only for tests. Returns the
/// sandbox's mounts, if the test gets a sandbox.
pub(super) fn prepare(
    session: &CliSession,
    args: &TestArgs,
    real_app: &RealApp,
    app: &mut App,
) -> Result<Option<SandboxMounts>> {
    let CliSession { data_dir, terminal } = session;
    let daemon_dir = resolve(data_dir.path());
    let is_default =
        DataDir::resolve(None).is_ok_and(|default| resolve(default.path()) == daemon_dir);
    let is_isolated = !is_default && test_only::mark(data_dir, &app.name)? && !args.in_place;
    let copy_path = persistent_copy::path(data_dir, &app.name);
    let mut copy = DataCopy::new(&copy_path, app, data_dir.path());
    let mut directories = copy.directories();
    if !is_isolated {
        if !directories.is_empty() {
            test_sandbox::reject_daemon_in_other_sandbox(data_dir)?;
        }
        let (_, busy_dirs) = copy.lock()?;
        if let Some(directory) = busy_dirs.first() {
            let message = format!(
                "another process uses {}, and this test would run on it; nothing was started. A \
                 test with a new --data-dir, and without --in-place, gets its own data",
                directory.display()
            );
            return Err(Failure::new(FailureKind::Conflict, message).into());
        }
        let has_real_data = AppVolumes::new(&daemon_dir, &app.name).path().exists()
            || directories.iter().any(|dir| real_app.data_dirs.contains(dir) && dir.exists());
        if !args.in_place && has_real_data {
            terminal.info(
                "warning: this test uses the app's real data and events; a test with a new \
                 --data-dir uses a copy of the data",
            );
        }
        return Ok(None);
    }
    protect_binds(app, data_dir, &args.allow).iter().for_each(|note| terminal.info(note));
    let needs_copy = !directories.is_empty();
    directories
        .extend(real_app.data_dirs.iter().filter(|dir| !dir.starts_with(&daemon_dir)).cloned());
    if !needs_copy && !directories.iter().any(|dir| dir.exists()) {
        return Ok(None);
    }
    let mut hidden_dirs = sandbox::hidden_directories(real_app, app, &copy, &args.allow)?;
    hidden_dirs.retain(|dir| !daemon_dir.starts_with(dir) && !dir.starts_with(&daemon_dir));
    let no_sandbox_reason = mounts::unavailable_reason(args.sandbox, data_dir, app, &copy)?;
    if no_sandbox_reason.is_none() {
        directories = &(&directories - &hidden_dirs) - &copy.directories();
    }
    let caller_env = caller_env::collect(app, &terminal.into_quiet())?;
    let configs = config_sources::read(app, terminal)?;
    let settings = config_sources::with_config_values(app, &configs, &caller_env)?;
    check_references(app, &settings, &directories, &args.allow).context(CANNOT_ISOLATE)?;
    if needs_copy {
        persistent_copy::open(&copy_path, &mut copy, &args.allow, terminal)
            .context(CANNOT_ISOLATE)?;
        copy.redirect(app);
    }
    if let Some(reason) = no_sandbox_reason {
        mounts::warn_unprotected(&reason, terminal);
        return Ok(None);
    }
    Ok(Some(SandboxMounts { copy, hidden_dirs }))
}
