//! Metrics of releases, configurations and secrets.

use std::collections::BTreeSet;

use synod_api::UsageSnapshot;
use synod_releases::{ReleaseError, ReleaseSummary};
use synod_serve::MetricsPage;

use crate::api::AdminApi;

/// Writes the metrics. Skips unreadable apps, so that they do not hide the others.
pub(super) async fn write(page: &mut MetricsPage, api: &AdminApi, usage: &UsageSnapshot) {
    if !api.deployer().control().is_supported() {
        return;
    }
    let apps: BTreeSet<&str> = usage.services.iter().map(|status| status.app.as_str()).collect();
    let mut releases = Vec::new();
    for app in apps {
        match api.deployer().releases().get(app, None).await {
            Ok(release) => releases.push((app, release.summary)),
            Err(ReleaseError::NoReleases { .. }) => {}
            Err(error) => tracing::warn!(app, %error, "cannot read release metrics"),
        }
    }
    write_versions(page, &releases);
    releases.retain(|(_, release)| !release.bindings.is_empty());
    let name = "synod_instances_behind";
    page.family(name, "gauge", "Running instances with an outdated configuration or secret.");
    for (app, _) in releases {
        let Ok(status) = api.jobs().status(app).await else { continue };
        for service in status.services.iter().filter(|service| !service.bindings.is_empty()) {
            let labels = [("app", app), ("service", &*service.name)];
            page.value(name, &labels, service.instances_behind().count());
        }
    }
}

fn write_versions(page: &mut MetricsPage, releases: &[(&str, ReleaseSummary)]) {
    let name = "synod_release_number";
    page.family(name, "gauge", "The app's newest release.");
    for (app, release) in releases {
        page.value(name, &[("app", *app)], release.number);
    }
    let name = "synod_config_version";
    page.family(name, "gauge", "The configuration's current version.");
    for (app, release) in releases {
        for (config, binding) in &release.bindings.configs {
            page.value(name, &[("app", *app), ("config", &**config)], binding.version);
        }
    }
    let name = "synod_secret_rotation_open";
    page.family(name, "gauge", "Whether the secret's previous value is still offered.");
    for (app, release) in releases {
        for (secret, binding) in &release.bindings.secrets {
            let is_open = u8::from(binding.previous.is_some());
            page.value(name, &[("app", *app), ("secret", &**secret)], is_open);
        }
    }
}
