//! Resolves arguments to apps and services.
//!
//! The default is always the app of the nearest manifest, so that `synod down` in one project never
//! stops another. Only if there is no manifest is the default the single running app.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use synod_client::AdminClient;
use synod_jobs::AppOverview;
use synod_operation::{Failure, FailureKind};
use synod_placement::JobSummary;
use synod_text::did_you_mean;

use crate::manifest_file::LocalManifest;

#[derive(Debug, PartialEq, Eq)]
pub struct QualifiedService {
    pub app: String,
    pub service: String,
}

/// Resolves an app's name or a manifest's path. Defaults to the app of the nearest manifest.
pub async fn app(client: &AdminClient, arg: Option<&str>) -> Result<String> {
    let apps = client.list_apps().await?;
    match arg {
        Some(arg) => resolve_app(&apps, arg),
        None => default_app(&apps, LocalManifest::find_among(&apps).as_ref()),
    }
}

/// Resolves `APP/SERVICE`, or a service of the nearest manifest's app. Without a manifest, the name
/// must be unique among all apps.
pub async fn service(client: &AdminClient, arg: &str) -> Result<QualifiedService> {
    let apps = client.list_apps().await?;
    resolve_service(&apps, arg, LocalManifest::find_among(&apps).as_ref())
}

/// Like [`service`], but fails if the app has no such service.
pub fn existing_service(apps: &[AppOverview], arg: &str) -> Result<QualifiedService> {
    let target = resolve_service(apps, arg, LocalManifest::find_among(apps).as_ref())?;
    check_service(apps, &target)?;
    Ok(target)
}

/// Resolves `args` to services, grouped by app. Each argument is a service, as in [`service`], or
/// an app, which selects its services that pass `filter`. Defaults to the app of `manifest`.
pub fn services(
    apps: &[AppOverview],
    args: &[String],
    manifest: Option<&LocalManifest>,
    filter: impl Fn(&JobSummary) -> bool,
) -> Result<BTreeMap<String, Vec<String>>> {
    let mut by_app: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut add = |target: QualifiedService| {
        let services = by_app.entry(target.app).or_default();
        if !services.contains(&target.service) {
            services.push(target.service);
        }
    };
    let app_services = |name: String| {
        let app = apps.iter().find(|app| app.app == name).expect("resolved app is listed");
        let services = app.services.iter().filter(|service| filter(service));
        let services = services.map(|service| service.service.clone());
        services
            .map(move |service| QualifiedService { app: name.clone(), service })
            .collect::<Vec<_>>()
    };
    if args.is_empty() {
        app_services(default_app(apps, manifest)?).into_iter().for_each(&mut add);
    }
    for arg in args {
        let is_service = apps.iter().any(|app| has_service(app, arg));
        if !is_service && apps.iter().any(|app| app.app == *arg) {
            app_services(arg.clone()).into_iter().for_each(&mut add);
            continue;
        }
        let target = resolve_service(apps, arg, manifest)?;
        check_service(apps, &target)?;
        add(target);
    }
    Ok(by_app)
}

/// Fails if the app exists but has no such service.
pub async fn ensure_service_exists(client: &AdminClient, target: &QualifiedService) -> Result<()> {
    check_service(&client.list_apps().await?, target)
}

fn check_service(apps: &[AppOverview], target: &QualifiedService) -> Result<()> {
    let Some(app) = apps.iter().find(|app| app.app == target.app) else { return Ok(()) };
    if has_service(app, &target.service) {
        return Ok(());
    }
    let services: Vec<&str> = app.services.iter().map(|service| service.service.as_str()).collect();
    let (app, service) = (&target.app, &target.service);
    let mut message = format!("{app} has no service {service}; it has {}", services.join(", "));
    if let Some(other) = apps.iter().find(|other| has_service(other, service)) {
        message.push_str(&format!("; {} has one: write {}/{service}", other.app, other.app));
    }
    Err(Failure::new(FailureKind::NotFound, message).into())
}

fn has_service(app: &AppOverview, service: &str) -> bool {
    app.services.iter().any(|job| job.service == service)
}

fn app_names(apps: &[AppOverview]) -> String {
    apps.iter().map(|app| app.app.as_str()).collect::<Vec<_>>().join(", ")
}

fn resolve_app(apps: &[AppOverview], arg: &str) -> Result<String> {
    if let Some(app) = apps.iter().find(|app| app.app == arg) {
        return Ok(app.app.clone());
    }
    if let Some(manifest) = LocalManifest::from_path(Path::new(arg)) {
        return default_app(apps, Some(&manifest));
    }
    let suggestion = did_you_mean(arg, apps.iter().map(|app| app.app.as_str()));
    let hint = match apps {
        [] => "; no app is running".to_owned(),
        apps if suggestion.is_empty() => format!("; running apps: {}", app_names(apps)),
        _ => suggestion,
    };
    Err(Failure::new(FailureKind::NotFound, format!("app {arg} not found{hint}")).into())
}

/// Returns the app that runs from `manifest`, or without one the only app.
pub fn default_app(apps: &[AppOverview], manifest: Option<&LocalManifest>) -> Result<String> {
    match (manifest, apps) {
        (Some(manifest), _) => match find_by_manifest(apps, manifest) {
            Some(app) => Ok(app.app.clone()),
            None => {
                Err(Failure::new(FailureKind::NotFound, not_running_message(apps, manifest)).into())
            }
        },
        (None, [only]) => Ok(only.app.clone()),
        (None, []) => {
            Err(Failure::new(FailureKind::NotFound, "no app is running; `synod up` starts one")
                .into())
        }
        (None, several) => {
            let message = format!("several apps are running; name one of: {}", app_names(several));
            Err(Failure::new(FailureKind::Usage, message).into())
        }
    }
}

/// Returns the app that runs from `manifest`, even if the manifest has renamed it since.
fn find_by_manifest<'a>(
    apps: &'a [AppOverview],
    manifest: &LocalManifest,
) -> Option<&'a AppOverview> {
    let uses_manifest = |app: &&AppOverview| manifest.is_same_file(&app.path);
    let exact =
        apps.iter().filter(uses_manifest).find(|app| manifest.app.as_ref() == Some(&app.app));
    exact.or_else(|| apps.iter().find(uses_manifest))
}

fn not_running_message(apps: &[AppOverview], manifest: &LocalManifest) -> String {
    let file = manifest.file.display();
    let Some(name) = &manifest.app else {
        return format!("cannot read the app's name from {file}; `synod check {file}` shows why");
    };
    let hint = match apps {
        [] => "`synod up` starts it".to_owned(),
        apps => match apps.iter().find(|app| app.app == *name) {
            Some(other) if other.path.exists() => {
                format!(
                    "{name} runs from {}; select that app by name, as in `synod down {name}`",
                    other.path.display()
                )
            }
            Some(other) => format!(
                "{name} runs from {}, which no longer exists: `synod up` here takes it over, and \
                 `synod down {name}` stops it",
                other.path.display()
            ),
            None => format!("`synod up` starts it, or name a running app: {}", app_names(apps)),
        },
    };
    format!("{name}, the app of {file}, is not running; {hint}")
}

fn resolve_service(
    apps: &[AppOverview],
    arg: &str,
    manifest: Option<&LocalManifest>,
) -> Result<QualifiedService> {
    let qualify = |app: &str| QualifiedService { app: app.to_owned(), service: arg.to_owned() };
    if let Some((app, service)) = arg.split_once('/') {
        return Ok(QualifiedService { app: resolve_app(apps, app)?, service: service.to_owned() });
    }
    if manifest.is_some() {
        return Ok(qualify(&default_app(apps, manifest)?));
    }
    let found: Vec<&AppOverview> = apps.iter().filter(|app| has_service(app, arg)).collect();
    match found.as_slice() {
        [app] => Ok(qualify(&app.app)),
        [] if apps.len() > 1 => {
            let message = format!("no app has a service {arg}; running apps: {}", app_names(apps));
            Err(Failure::new(FailureKind::NotFound, message).into())
        }
        [] => Ok(qualify(&default_app(apps, None)?)),
        several => {
            let names: Vec<String> =
                several.iter().map(|app| format!("{}/{arg}", app.app)).collect();
            let message = format!("several apps have {arg}; name one of: {}", names.join(", "));
            Err(Failure::new(FailureKind::Usage, message).into())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use synod_jobs::AppState;

    use super::*;

    fn running_app(app: &str, file: &Path) -> AppOverview {
        let path = file.to_owned();
        AppOverview { app: app.into(), path, state: AppState::Run, services: Vec::new() }
    }

    #[test]
    fn defaults_to_app_of_nearest_manifest() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let file = |name: &str| {
            let file = dir.path().join(name);
            fs::write(&file, "").expect("write manifest");
            file
        };
        let (ours, theirs, gone) = (file("ours"), file("theirs"), dir.path().join("gone"));
        let manifest = LocalManifest { file: ours.clone(), app: Some("own".into()) };
        let check =
            |apps: &[AppOverview],
             manifest: Option<&LocalManifest>,
             expected: Result<&str, &str>| match (default_app(apps, manifest), expected)
            {
                (Ok(app), Ok(expected)) => assert_eq!(app, expected),
                (Err(error), Err(expected)) => {
                    let error = error.to_string();
                    assert!(error.contains(expected), "{error}");
                }
                (got, expected) => panic!("got {got:?}, expected {expected:?}"),
            };
        let other = running_app("other", &theirs);
        check(std::slice::from_ref(&other), Some(&manifest), Err("own, the app of"));
        check(&[], Some(&manifest), Err("is not running; `synod up` starts it"));
        check(&[other.clone(), running_app("own", &ours)], Some(&manifest), Ok("own"));
        check(&[other.clone(), running_app("earlier", &ours)], Some(&manifest), Ok("earlier"));
        check(
            &[running_app("earlier", &ours), running_app("own", &ours)],
            Some(&manifest),
            Ok("own"),
        );
        check(&[running_app("own", &gone)], Some(&manifest), Err("`synod up` here takes it over"));
        check(&[running_app("own", &theirs)], Some(&manifest), Err("own runs from"));
        check(std::slice::from_ref(&other), None, Ok("other"));
        check(&[other, running_app("own", &ours)], None, Err("name one of: other, own"));
    }
}
