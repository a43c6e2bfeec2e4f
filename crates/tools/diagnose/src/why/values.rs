//! Problems that come from configurations and secrets, and the commands that undo their changes.

use std::time::Duration;

use anyhow::Result;
use synod_api::SecretOverview;
use synod_client::AdminClient;
use synod_diagnosis::{Cause, Reason, SystemFacts};
use synod_jobs::{AppStatus, PlanTarget, ServiceStatus, ValueKind, ValueVersion};
use synod_placement::Bindings;
use synod_releases::ReleaseSummary;

use super::facts::ago_us;
use crate::RECENT_WINDOW;

pub(super) fn uses_values(app: &AppStatus) -> bool {
    app.services.iter().any(|service| !service.bindings.is_empty())
        || app.routes.values().any(|route| !route.secret_names().is_empty())
}

/// Adds failed reloads and unreadable secrets to `causes`, for all services or the `selected` one.
/// Extends the remedy of each failure that followed a change.
pub(super) async fn add(
    client: &AdminClient,
    apps: &[AppStatus],
    facts: &SystemFacts,
    selected: Option<&str>,
    causes: &mut Vec<Cause>,
) -> Result<()> {
    let is_selected = |name: &String| selected.is_none_or(|selected| selected == name);
    for app in apps.iter().filter(|app| uses_values(app)) {
        let api = client.app(&app.app);
        // The diagnosis is still useful without these.
        let releases = api.list_releases().await.map(|list| list.releases).unwrap_or_default();
        let mut unreadable = api.list_secrets().await.map(|list| list.secrets).unwrap_or_default();
        unreadable.retain(|secret| {
            !secret.info.readable
                && (secret.services.iter().any(is_selected)
                    || selected.is_none() && !secret.routes.is_empty())
        });
        for service in &app.services {
            causes.extend(failed_reload(service).filter(|_| is_selected(&service.name)));
            // No rollback brings back a missing key.
            if !unreadable.iter().any(|secret| secret.services.contains(&service.name)) {
                suggest_undo(service, &releases, facts, causes)?;
            }
        }
        causes.splice(..0, unreadable.iter().map(|secret| unreadable_secret(&app.app, secret)));
    }
    Ok(())
}

fn failed_reload(service: &ServiceStatus) -> Option<Cause> {
    let name = format!("{}/{}", service.summary.app, service.name);
    let failed: Vec<_> = service
        .running_instances()
        .filter_map(|status| Some((status, status.reload_error.as_ref()?)))
        .collect();
    let (_, error) = failed.first()?;
    let reasons = failed.iter().map(|(status, _)| Reason {
        text: format!(
            "{} last loaded {}",
            status.id,
            ValueVersion::join(ValueVersion::all(&status.bindings))
        ),
        at_ms: None,
        command: Some(format!("synod logs {name} --tail 50")),
    });
    Some(Cause {
        app: Some(service.summary.app.clone()),
        service: Some(service.name.clone()),
        rule: "reload-failed",
        problem: format!("{name} failed to reload its files: {error}"),
        reasons: reasons.collect(),
        remedy: format!("`synod restart {name}` starts new instances with the current files"),
    })
}

fn unreadable_secret(app: &str, secret: &SecretOverview) -> Cause {
    let name = &secret.info.name;
    let services = (!secret.services.is_empty())
        .then(|| format!("new instances of {} cannot start", secret.services.join(", ")));
    let routes = secret.routes.iter().map(|route| format!("route {route} needs it"));
    let command = Some(format!("synod secret ls --app {app}"));
    let reason = |text| Reason { text, at_ms: None, command: command.clone() };
    Cause {
        app: Some(app.to_owned()),
        service: None,
        rule: "secret-unreadable",
        problem: format!("secret {app}/{name} cannot be decrypted: the daemon lacks its root key"),
        reasons: services.into_iter().chain(routes).map(reason).collect(),
        remedy: format!(
            "add the key with `synod secret key import FILE`, or replace the value with `synod \
             secret set {name} --app {app}`"
        ),
    }
}

/// Extends the remedies for `service` if its rollout is stuck, or it failed soon after the change.
fn suggest_undo(
    service: &ServiceStatus,
    releases: &[ReleaseSummary],
    facts: &SystemFacts,
    causes: &mut [Cause],
) -> Result<()> {
    let (app, name) = (&service.summary.app, &service.name);
    let serving =
        service.instances_behind().find(|status| status.ready).map(|status| &status.bindings);
    let Some(change) = ValueChange::find(name, &service.bindings, serving, releases) else {
        return Ok(());
    };
    let observed = facts.services.iter().find(|facts| facts.summary == service.summary);
    let failed_ms =
        observed.and_then(|facts| facts.failing_since_ms).unwrap_or(ago_us(Duration::ZERO)? / 1000);
    let delay = failed_ms.checked_sub(change.at_ms).map(Duration::from_millis);
    if serving.is_none() && delay.is_none_or(|delay| delay > RECENT_WINDOW) {
        return Ok(());
    }
    for cause in causes.iter_mut().filter(|cause| cause.rule != "stopped") {
        if cause.app.as_ref() == Some(app) && cause.service.as_ref() == Some(name) {
            cause.remedy = format!("{}; otherwise {}", change.advice(app), cause.remedy);
        }
    }
    Ok(())
}

/// A service's last change, which gave it other versions of configurations or secrets.
struct ValueChange<'a> {
    at_ms: u64,
    before: &'a Bindings,
    after: &'a Bindings,
    /// The release to return to, if the service's manifest entry changed too.
    rollback_to: Option<u64>,
}

impl<'a> ValueChange<'a> {
    /// `releases` is sorted newest first. `serving` has the versions of an instance that is ready
    /// and behind, which are the ones to return to after several bad changes in a row.
    fn find(
        service: &str,
        wanted: &'a Bindings,
        serving: Option<&'a Bindings>,
        releases: &'a [ReleaseSummary],
    ) -> Option<Self> {
        for (release, previous) in releases.iter().zip(releases.iter().skip(1)) {
            let is_edited =
                release.differences.iter().any(|setting| setting.service() == Some(service));
            if ValueVersion::difference(wanted, &previous.bindings).next().is_some() {
                return Some(Self {
                    at_ms: release.note.at_ms,
                    before: serving.unwrap_or(&previous.bindings),
                    after: wanted,
                    rollback_to: is_edited.then_some(previous.number),
                });
            }
            if release
                .changes
                .iter()
                .any(|row| row.target == PlanTarget::Service && row.name == service)
            {
                break;
            }
        }
        None
    }

    fn advice(&self, app: &str) -> String {
        let changed = || ValueVersion::difference(self.after, self.before);
        let mut steps: Vec<_> = changed().map(|value| self.undo(app, value)).collect();
        steps.sort_unstable();
        steps.dedup();
        format!(
            "if the change to {} is at fault, {}",
            ValueVersion::join(changed()),
            steps.join(" and ")
        )
    }

    fn undo(&self, app: &str, ValueVersion { kind, name, .. }: ValueVersion<'_>) -> String {
        if kind == ValueKind::Secret && self.before.secrets.contains_key(name) {
            return format!("set a working value with `synod secret set {name} --app {app}`");
        }
        match (
            self.rollback_to,
            self.before.configs.get(name).filter(|_| kind == ValueKind::Config),
        ) {
            (Some(release), _) => format!("run `synod rollback {release} --app {app}`"),
            (None, Some(old)) => format!(
                "run `synod config rollback {} {} --app {}`",
                old.name, old.version, old.app
            ),
            (None, None) => format!("roll back to a release in `synod release ls --app {app}`"),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns a release with these versions of a configuration and a secret, which edited a service.
    fn release(number: usize, (config, secret, edited): (u64, u64, &str)) -> ReleaseSummary {
        let mut summary = json!({ "number": number, "cause": { "kind": "apply" } });
        summary["note"] = json!({ "author": "", "message": "", "at_ms": 0 });
        summary["bindings"]["configs"]["c"] =
            json!({ "app": "base", "name": "n", "version": config });
        summary["bindings"]["secrets"]["s"] = json!({ "version": secret });
        summary["changes"] =
            json!([{ "target": "service", "name": edited, "change": { "action": "create" } }]);
        summary["differences"] = json!([{ "path": format!("service.{edited}.run") }]);
        summary["difference_count"] = 1.into();
        serde_json::from_value(summary).unwrap()
    }

    #[test]
    fn names_the_command_that_undoes_the_last_change() {
        for (later, is_first_serving, expected) in [
            (&[][..], false, None),
            (&[(2, 1, ""), (2, 1, "db")], false, Some("synod config rollback n 1 --app base")),
            (&[(2, 1, ""), (2, 1, "web")], false, None),
            (&[(2, 1, ""), (3, 1, "")], false, Some("synod config rollback n 2 --app base")),
            (&[(2, 1, ""), (3, 1, "")], true, Some("synod config rollback n 1 --app base")),
            (&[(2, 1, "web")], false, Some("synod rollback 1 --app shop")),
            (&[(1, 2, "")], false, Some("synod secret set s --app shop")),
        ] {
            let steps = [&[(1, 1, "web")][..], later].concat().into_iter().enumerate().rev();
            let releases: Vec<_> = steps.map(|(index, step)| release(index + 1, step)).collect();
            let serving = is_first_serving.then_some(&releases[later.len()].bindings);
            let change = ValueChange::find("web", &releases[0].bindings, serving, &releases);
            let advice = change.map(|change| change.advice("shop")).unwrap_or_default();
            assert_eq!(advice.split('`').nth(1), expected, "{later:?}");
        }
    }
}
