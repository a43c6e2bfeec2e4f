//! Work that makes no progress although the services may be healthy, for `ps`, `up`, `why` and the console.
//!
//! A failed request yields no finding: an etcd store has no events, and an older daemon lacks some routes.

pub(crate) mod disk;
mod quota;
mod sagas;
mod subscriptions;

use synod_cause::Cause;

use crate::client::Client;
use crate::terminal::printable;

/// Returns the findings of an app, or only those of the subscriptions that deliver to `service`.
pub(crate) async fn causes(client: &Client, app: &str, service: Option<&str>) -> Vec<Cause> {
    let subscriptions = subscriptions::causes(client, app, service);
    if service.is_some() {
        return subscriptions.await;
    }
    let (quota, subscriptions, sagas) =
        tokio::join!(quota::full(client, app), subscriptions, sagas::stuck(client, app));
    quota.into_iter().chain(subscriptions).chain(sagas).collect()
}

/// Returns one line for each finding of an app.
pub(crate) async fn stalled(client: &Client, app: &str) -> Vec<String> {
    causes(client, app, None).await.iter().map(summary).collect()
}

/// Formats a finding as one line: the diagnosis, the first piece of evidence and the remedy.
pub(crate) fn summary(Cause { wrong, why, remedy, .. }: &Cause) -> String {
    let evidence = why.first().map(|reason| format!(" ({})", reason.text)).unwrap_or_default();
    printable(&format!("{wrong}{evidence}: {remedy}"), false)
}
