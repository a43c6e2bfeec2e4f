//! Metrics of subscriptions, delayed events, sagas and quotas.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use synod_api::{QuotaUsage, UsageSnapshot};
use synod_events::SubscriptionStatus;
use synod_rest::Problem;
use synod_sagas::SagaCounts;
use synod_serve::MetricsPage;

use crate::api::AdminApi;
use crate::quota;

/// A gauge's name, help text and value.
type GaugeSpec<T> = (&'static str, &'static str, fn(&T) -> u64);

const SUBSCRIPTION_GAUGES: [GaugeSpec<SubscriptionStatus>; 3] = [
    ("synod_subscription_lag_events", "Events that are unfinished or unread.", |status| status.lag),
    (
        "synod_subscription_blocked",
        "Whether deliveries fail, are held or cannot be sent.",
        |status| status.blocked.is_some().into(),
    ),
    ("synod_subscription_dead_letters", "Stored dead letters.", |status| status.dead),
];

const APP_GAUGES: [GaugeSpec<AppWork>; 5] = [
    ("synod_delayed_events", "Events that are scheduled for later.", |app| app.delayed),
    ("synod_sagas_running", "Unfinished sagas that are not stuck.", |app| app.sagas.running),
    ("synod_sagas_stuck", "Sagas that are stuck.", |app| app.sagas.stuck),
    ("synod_quota_used_bytes", "Bytes that count against the quota.", |app| app.quota.used_bytes),
    ("synod_quota_full", "Whether the quota is full.", |app| app.quota.is_full.into()),
];

#[derive(Default)]
struct AppWork {
    subscriptions: Vec<SubscriptionStatus>,
    delayed: u64,
    sagas: SagaCounts,
    quota: QuotaUsage,
}

/// Writes the metrics. Skips unreadable apps, so that they do not hide the others.
pub(super) async fn write(page: &mut MetricsPage, api: &AdminApi, usage: &UsageSnapshot) {
    let names: BTreeSet<&str> = usage.services.iter().map(|status| status.app.as_str()).collect();
    let results = join_all(names.iter().map(|app| read(api, app))).await;
    let mut apps = Vec::new();
    for (app, result) in names.into_iter().zip(results) {
        match result {
            Ok(work) => apps.push((app, work)),
            Err(problem) => tracing::warn!(app, error = problem.detail, "cannot read app metrics"),
        }
    }
    for (name, help, value) in SUBSCRIPTION_GAUGES {
        page.family(name, "gauge", help);
        for (app, work) in &apps {
            for status in &work.subscriptions {
                page.value(name, &[("app", *app), ("subscription", &*status.name)], value(status));
            }
        }
    }
    for (name, help, value) in APP_GAUGES {
        page.family(name, "gauge", help);
        for (app, work) in &apps {
            page.value(name, &[("app", *app)], value(work));
        }
    }
}

async fn read(api: &AdminApi, app: &str) -> Result<AppWork, Problem> {
    let Some(keyspace) = api.existing_keyspace(app).await? else { return Ok(AppWork::default()) };
    let sagas = api.sagas().counts(keyspace).await?;
    Ok(AppWork {
        subscriptions: api.subscriptions().list(&api.jobs().app(app).await?).await?,
        delayed: api.subscriptions().count_delayed(keyspace).await?,
        sagas,
        quota: quota::read(api, keyspace, sagas.are_starts_paused).await?,
    })
}
