//! Collects facts from the daemon and the logs, and derives the causes of a problem from them.

mod automation;
mod facts;
mod failed_requests;
mod history;
mod log_text;
mod nodes;
mod policies;
mod ports;
mod request;
mod trace;
mod values;
mod work;
mod wrapped_lines;

use anyhow::Result;
use synod_client::AdminClient;
use synod_diagnosis::{Cause, Reason, SLOW_MS, diagnose_response, diagnose_services};
use synod_jobs::AppStatus;
use synod_logs::LogReader;

use crate::{mesh, stalled};
pub use automation::halted_rollout;
pub use facts::diagnose_offline;
pub use nodes::{lost_node, lost_pod};
pub use trace::diagnose_trace;
pub use work::diagnose_work;

/// Diagnoses all of `apps`.
pub async fn diagnose_all(
    client: &AdminClient,
    reader: &LogReader,
    apps: &[AppStatus],
) -> Result<Vec<Cause>> {
    let mut facts = facts::collect(client, reader, apps).await?;
    failed_requests::add(client, reader, &mut facts, None).await?;
    let mut causes = diagnose_services(&facts, None);
    values::add(client, apps, &facts, None, &mut causes).await?;
    for status in apps {
        automation::add(client, status, None, &mut causes).await?;
        causes.extend(policies::unavailable(client, &status.app).await?);
        causes.extend(stalled::causes(client, &status.app, None).await);
        mesh::add(client, &status.app, None, &mut causes).await;
    }
    if reader.covers_cluster() {
        causes.splice(..0, nodes::causes(client).await?);
    }
    Ok(causes)
}

fn trace_hint(trace: &str) -> Reason {
    let text = "the spans of this request arrive in a few seconds".to_owned();
    Reason { text, at_ms: None, command: Some(format!("synod why {trace}")) }
}

pub fn no_daemon(error: Option<anyhow::Error>) -> Cause {
    let reason = Reason {
        text: error.map_or_else(
            || "instances keep running without it".to_owned(),
            |error| format!("{error:#}"),
        ),
        at_ms: None,
        command: Some("synod ps".into()),
    };
    Cause {
        app: None,
        service: None,
        rule: "no-daemon",
        problem: "no daemon is running, so exited instances are not restarted and pending work is \
             unknown"
            .into(),
        reasons: vec![reason],
        remedy: "`synod daemon start` resumes all apps".into(),
    }
}

/// Requests a gateway URL once, and diagnoses the response.
pub async fn diagnose_url(
    client: &AdminClient,
    reader: &LogReader,
    url: &str,
) -> Result<Vec<Cause>> {
    let apps = client.apps(None).await?;
    let trace = synod_sys::random::hex(16)?;
    let response = request::fetch(client, reader, &apps, url, &trace).await?;
    let app = response.service.as_deref().and_then(|name| name.split_once('/'));
    let apps = apps.into_iter().filter(|status| app.is_some_and(|(app, _)| app == status.app));
    let mut facts = facts::collect(client, reader, &apps.collect::<Vec<_>>()).await?;
    if response.cause.is_none() && response.has_error() {
        // The counts tell background errors from those of requests.
        failed_requests::add(client, reader, &mut facts, None).await?;
    }
    let mut causes = diagnose_response(&response, &facts);
    // Services send their spans some seconds later.
    if let Some(first) =
        causes.first_mut().filter(|_| response.status >= 500 || response.took_ms >= SLOW_MS)
    {
        first.reasons.push(trace_hint(&trace));
    }
    Ok(causes)
}

/// Diagnoses an app, or one of its services.
pub async fn diagnose_app(
    client: &AdminClient,
    reader: &LogReader,
    app: &str,
    service: Option<&str>,
) -> Result<Vec<Cause>> {
    let apps = client.apps(Some(app)).await?;
    let mut facts = facts::collect(client, reader, &apps).await?;
    failed_requests::add(client, reader, &mut facts, service).await?;
    let mut causes = diagnose_services(&facts, service.map(|service| (app, service)));
    values::add(client, &apps, &facts, service, &mut causes).await?;
    for status in &apps {
        automation::add(client, status, service, &mut causes).await?;
    }
    if service.is_none() {
        causes.extend(policies::unavailable(client, app).await?);
    }
    causes.extend(stalled::causes(client, app, service).await);
    mesh::add(client, app, service, &mut causes).await;
    Ok(causes)
}
