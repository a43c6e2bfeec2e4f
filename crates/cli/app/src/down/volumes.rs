//! `synod down --volumes`.

use anyhow::{Context, Result};
use synod_agent::{AppVolumes, offline};
use synod_cli_session::CliSession;
use synod_operation::{Failure, FailureKind, kind_of};
use synod_term::Exit;

use super::{DownArgs, execute, requested_app};

/// Stops the selected apps, if they run, and deletes their volumes.
pub(super) async fn stop_and_remove(session: &CliSession, args: &DownArgs) -> Result<Exit> {
    let usage = |message| Err(Failure::new(FailureKind::Usage, message).into());
    if session.is_cluster()? {
        return usage(
            "--volumes does not work in a cluster; run `synod down`, then \
             `synod data release APP/SERVICE`",
        );
    }
    if args.wait.deadline().is_none() {
        return usage("--volumes must wait until the app has stopped; nothing was changed");
    }
    let requested = requested_app(session, args);
    if requested.is_none() && !args.all {
        return usage("--volumes deletes data, so name the app or pass --all; nothing was changed");
    }
    let stopped = execute(session, args).await;
    let mut apps = AppVolumes::apps(session.data_dir.path())?;
    apps.retain(|app| args.all || requested.as_ref() == Some(app));
    let exit = match stopped {
        Err(error) if kind_of(&error) == FailureKind::NotFound && !apps.is_empty() => {
            // The error names the other project that runs under this name.
            if offline::is_running(session.data_dir.path(), &apps[0])? {
                return Err(error);
            }
            Exit::Success
        }
        stopped => stopped?,
    };
    apps.iter().try_for_each(|app| remove(session, app))?;
    Ok(exit)
}

fn remove(session: &CliSession, app: &str) -> Result<()> {
    let data_dir = session.data_dir.path();
    if offline::is_running(data_dir, app)? {
        let message = format!(
            "{app} is running, so its volumes were kept; run `synod down {app} --volumes` again"
        );
        return Err(Failure::new(FailureKind::Conflict, message).into());
    }
    let volumes = AppVolumes::new(data_dir, app);
    let count = volumes.remove().with_context(|| {
        format!("failed to delete the volumes of {app} in {}", volumes.path().display())
    })?;
    let plural = if count == 1 { "" } else { "s" };
    session.terminal.info(&format!("deleted {count} volume{plural} of {app}"));
    Ok(())
}
