//! Finds routes that refuse requests because a policy cannot be evaluated.

use anyhow::Result;
use synod_api::TraceParams;
use synod_client::AdminClient;
use synod_diagnosis::{Cause, Reason};
use synod_telemetry::Span;

use super::facts::ago_us;
use crate::RECENT_WINDOW;

const CAUSE: &str = "policy_unavailable";

/// Returns the cause of the app's last such refusal, if it is recent.
pub(super) async fn unavailable(client: &AdminClient, app: &str) -> Result<Option<Cause>> {
    let search = TraceParams {
        app: Some(app.to_owned()),
        attribute: Some(format!("synod.cause={CAUSE}")),
        since_us: Some(ago_us(RECENT_WINDOW)?),
        limit: 1,
        ..TraceParams::default()
    };
    // The diagnosis is still useful without traces.
    let Some(found) = client.list_traces(&search).await.unwrap_or_default().traces.pop() else {
        return Ok(None);
    };
    let id = found.trace_id.to_string();
    let spans = client.show_trace(&id).await.map(|details| details.trace.spans);
    let is_refusal = |span: &Span| span.attributes.get("synod.cause").is_some_and(|it| it == CAUSE);
    Ok(spans.unwrap_or_default().into_iter().find(is_refusal).map(|span| Cause {
        app: Some(app.to_owned()),
        service: None,
        rule: "policy-unavailable",
        problem: span.status_message,
        reasons: vec![Reason {
            text: format!("the gateway responded to {} with 503", span.name),
            at_ms: Some(span.start_us / 1000),
            command: Some(format!("synod trace show {id}")),
        }],
        remedy: "check the endpoint or secret that the route's `auth` names".into(),
    }))
}
