//! Sagas that are stuck: all services may be well while somebody waits for a refund.

use serde::Deserialize;
use synod_cause::{Cause, Reason};
use synod_jobs::AppStatus;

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

/// A cause for each app that has any. A store that is etcd has no sagas, and refuses the question.
pub(super) async fn stuck(client: &Client, apps: &[AppStatus]) -> Vec<Cause> {
    let mut causes = Vec::new();
    for AppStatus { app, .. } in apps {
        let path = format!("/v1/apps/{app}/sagas?state=stuck&limit={}", NAMED_MAX + 1);
        if let Ok(Listed { sagas }) = client.get(&path).await {
            causes.extend(cause(app, &sagas));
        }
    }
    causes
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
        remedy: "mend what keeps it and call `synod saga retry`, or decide by `skip` or `give-up`"
            .into(),
    })
}
