//! Sagas that are stuck: all services may be well while somebody waits for a refund.

use serde::Deserialize;
use synod_cause::{Cause, Reason};

use crate::client::Client;

/// So many are named of each app.
const NAMED_MAX: usize = 5;

#[derive(Deserialize)]
struct Listed {
    sagas: Vec<Stuck>,
}

#[derive(Deserialize)]
struct Stuck {
    id: String,
    why: Option<String>,
}

pub(super) async fn stuck(client: &Client, app: &str) -> Option<Cause> {
    let path = format!("/v1/apps/{app}/sagas?state=stuck&limit={}", NAMED_MAX + 1);
    cause(app, &client.get::<Listed>(&path).await.ok()?.sagas)
}

fn cause(app: &str, sagas: &[Stuck]) -> Option<Cause> {
    let count = match sagas.len() {
        0 => return None,
        1 => "a saga that is".to_owned(),
        count if count > NAMED_MAX => format!("more than {NAMED_MAX} sagas that are"),
        count => format!("{count} sagas that are"),
    };
    let reason = |Stuck { id, why }: &Stuck| Reason {
        text: why.as_ref().map_or_else(|| id.clone(), |why| format!("{id}: {why}")),
        at_ms: None,
        command: Some(format!("synod saga --app {app} show {id}")),
    };
    Some(Cause {
        app: Some(app.to_owned()),
        service: None,
        rule: "saga-stuck",
        wrong: format!("{app} has {count} stuck"),
        why: sagas.iter().take(NAMED_MAX).map(reason).collect(),
        remedy: "fix the cause and run `synod saga retry ID`, or decide with `skip` or `give-up`"
            .into(),
    })
}
