//! `synod down --volumes`.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use synod_agent::{AppVolumes, offline};
use synod_api::VolumeList;
use synod_cli_session::CliSession;
use synod_operation::{Failure, FailureKind, kind_of};
use synod_term::Exit;

use super::{DownArgs, execute, requested_app};

const CLAIM_TIMEOUT: Duration = Duration::from_secs(30);

/// Stops the selected apps, if they run, and deletes their volumes.
pub(super) async fn stop_and_remove(session: &CliSession, args: &DownArgs) -> Result<Exit> {
    let usage = |message| Err(Failure::new(FailureKind::Usage, message).into());
    let client = session.data_dir.client();
    let is_kubernetes = client.is_remote() && client.show_health().await?.info.kubernetes.is_some();
    if session.is_cluster()? && !is_kubernetes {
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
    let mut apps = match is_kubernetes {
        true => list_claims(session).await?.apps.into_keys().collect(),
        false => AppVolumes::apps(session.data_dir.path())?,
    };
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
    for app in &apps {
        let count = match is_kubernetes {
            true => remove_claims(session, app).await?,
            false => remove(session, app)?,
        };
        let plural = if count == 1 { "" } else { "s" };
        session.terminal.info(&format!("deleted {count} volume{plural} of {app}"));
    }
    Ok(exit)
}

async fn list_claims(session: &CliSession) -> Result<VolumeList> {
    session.with_retry(async || session.data_dir.client().list_volumes().await).await
}

/// Waits until the claims are gone, because a new Pod cannot use one that is being deleted.
async fn remove_claims(session: &CliSession, app: &str) -> Result<usize> {
    let deleted = session.data_dir.client().app(app).delete_volumes().await?;
    let deadline = Instant::now() + CLAIM_TIMEOUT;
    while let Some(remaining) = list_claims(session).await?.apps.get(app) {
        ensure!(
            Instant::now() < deadline,
            "Kubernetes deletes the volumes of {app} once no Pod uses them; see `kubectl describe \
             pvc {}`",
            remaining.join(" ")
        );
        // The route has no watch, so poll it.
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(deleted.apps.get(app).map_or(0, Vec::len))
}

fn remove(session: &CliSession, app: &str) -> Result<usize> {
    let data_dir = session.data_dir.path();
    if offline::is_running(data_dir, app)? {
        let message = format!(
            "{app} is running, so its volumes were kept; run `synod down {app} --volumes` again"
        );
        return Err(Failure::new(FailureKind::Conflict, message).into());
    }
    let volumes = AppVolumes::new(data_dir, app);
    volumes.remove().with_context(|| {
        format!("failed to delete the volumes of {app} in {}", volumes.path().display())
    })
}
