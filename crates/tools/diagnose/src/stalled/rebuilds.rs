//! Projection rebuilds that make no progress.

use synod_client::AdminClient;
use synod_diagnosis::{Cause, Reason};
use synod_events::ProjectionStatus;

pub(super) async fn causes(client: &AdminClient, app: &str, service: Option<&str>) -> Vec<Cause> {
    let all = client.app(app).list_projections().await.unwrap_or_default();
    let selected = all.into_iter().filter(|item| service.is_none_or(|name| name == item.service));
    selected.filter_map(|item| cause(app, item)).collect()
}

fn cause(app: &str, ProjectionStatus { service, rebuild, .. }: ProjectionStatus) -> Option<Cause> {
    let text = rebuild?.reason?;
    Some(Cause {
        app: Some(app.to_owned()),
        rule: "rebuild-waiting",
        problem: format!("the rebuild of {app}/{service} is waiting"),
        reasons: vec![Reason {
            text,
            at_ms: None,
            command: Some(format!("synod logs {app}/{service}")),
        }],
        remedy: "the rebuild continues once the cause is resolved".into(),
        service: Some(service),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_waiting_rebuild_is_reported() {
        for reason in [None, Some("event 3 fails")] {
            let rebuild = json!({"directory": "b", "position": 2, "end": 9, "reason": reason});
            let status =
                json!({"service": "view", "position": 9, "directory": "a", "rebuild": rebuild});
            let found = cause("shop", serde_json::from_value(status).unwrap());
            assert_eq!(found.as_ref().map(|cause| &*cause.reasons[0].text), reason);
        }
    }
}
