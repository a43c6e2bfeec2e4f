//! Finding the app or service that a word on the command line means.
//!
//! Without a name, commands mean the app of the manifest where they run, and no other: who types `synod
//! down` in one project must not end another one. Only where there is no manifest, the only app is meant.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use synod_client::AdminClient;
use synod_jobs::AppOverview;
use synod_operation::{Failure, FailureKind};
use synod_placement::JobSummary;
use synod_text::did_you_mean;

use crate::manifest_file::Own;

#[derive(Debug, PartialEq, Eq)]
pub struct Named {
    pub app: String,
    pub service: String,
}

/// The app that `word` means: a name, a manifest's path, or without a word the app of the manifest here.
pub async fn app(client: &AdminClient, word: Option<&str>) -> Result<String> {
    let apps = client.list_apps().await?;
    match word {
        Some(word) => named_app(&apps, word),
        None => implied_app(&apps, Own::find().as_ref()),
    }
}

/// The service that `word` means: `APP/SERVICE`, or one of the app of the manifest here. Where there is no
/// manifest, it is one that a single app has.
pub async fn service(client: &AdminClient, word: &str) -> Result<Named> {
    let apps = client.list_apps().await?;
    named_service(&apps, word, Own::find().as_ref())
}

/// The service that the word means, as in [`service`], which its app has.
pub fn known_service(apps: &[AppOverview], word: &str) -> Result<Named> {
    let named = named_service(apps, word, Own::find().as_ref())?;
    check_service(apps, &named)?;
    Ok(named)
}

/// The services that the words mean, by app: each as in [`service`], or all of an app that are `implied`.
/// Without a word it is the app of the manifest here.
pub fn services(
    apps: &[AppOverview],
    words: &[String],
    own: Option<&Own>,
    implied: impl Fn(&JobSummary) -> bool,
) -> Result<BTreeMap<String, Vec<String>>> {
    let mut found: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut add = |named: Named| {
        let services = found.entry(named.app).or_default();
        if !services.contains(&named.service) {
            services.push(named.service);
        }
    };
    let of_app = |name: String| {
        let app = apps.iter().find(|app| app.app == name).expect("it was found among them");
        let services = app.services.iter().filter(|service| implied(service));
        let services = services.map(|service| service.service.clone());
        services.map(move |service| Named { app: name.clone(), service }).collect::<Vec<_>>()
    };
    if words.is_empty() {
        of_app(implied_app(apps, own)?).into_iter().for_each(&mut add);
    }
    for word in words {
        let is_service = apps.iter().any(|app| has(app, word));
        if !is_service && apps.iter().any(|app| app.app == *word) {
            of_app(word.clone()).into_iter().for_each(&mut add);
            continue;
        }
        let named = named_service(apps, word, own)?;
        check_service(apps, &named)?;
        add(named);
    }
    Ok(found)
}

/// Refuses a service that its app does not have. An app that is not there has none to refuse.
pub async fn expect_service(client: &AdminClient, named: &Named) -> Result<()> {
    check_service(&client.list_apps().await?, named)
}

fn check_service(apps: &[AppOverview], named: &Named) -> Result<()> {
    let Some(app) = apps.iter().find(|app| app.app == named.app) else { return Ok(()) };
    if has(app, &named.service) {
        return Ok(());
    }
    let there: Vec<&str> = app.services.iter().map(|service| service.service.as_str()).collect();
    let (app, service) = (&named.app, &named.service);
    let mut message = format!("{app} has no service {service}; it has {}", there.join(", "));
    if let Some(other) = apps.iter().find(|other| has(other, service)) {
        message.push_str(&format!("; {} has one: write {}/{service}", other.app, other.app));
    }
    Err(Failure::new(FailureKind::NotFound, message).into())
}

fn has(app: &AppOverview, service: &str) -> bool {
    app.services.iter().any(|own| own.service == service)
}

fn names(apps: &[AppOverview]) -> String {
    apps.iter().map(|app| app.app.as_str()).collect::<Vec<_>>().join(", ")
}

fn named_app(apps: &[AppOverview], word: &str) -> Result<String> {
    if let Some(app) = apps.iter().find(|app| app.app == word) {
        return Ok(app.app.clone());
    }
    if let Some(own) = Own::at(Path::new(word)) {
        return implied_app(apps, Some(&own));
    }
    let near = did_you_mean(word, apps.iter().map(|app| app.app.as_str()));
    let hint = match apps {
        [] => "; no app runs".to_owned(),
        apps if near.is_empty() => format!("; there are: {}", names(apps)),
        _ => near,
    };
    Err(Failure::new(FailureKind::NotFound, format!("there is no app {word}{hint}")).into())
}

fn implied_app(apps: &[AppOverview], own: Option<&Own>) -> Result<String> {
    match (own, apps) {
        (Some(own), _) => match own_app(apps, own) {
            Some(app) => Ok(app.app.clone()),
            None => Err(Failure::new(FailureKind::NotFound, does_not_run(apps, own)).into()),
        },
        (None, [only]) => Ok(only.app.clone()),
        (None, []) => {
            Err(Failure::new(FailureKind::NotFound, "no app runs; `synod up` starts one").into())
        }
        (None, several) => {
            let message = format!("several apps run; name one of: {}", names(several));
            Err(Failure::new(FailureKind::Usage, message).into())
        }
    }
}

/// The app that runs from this manifest, if need be under an earlier name.
fn own_app<'a>(apps: &'a [AppOverview], own: &Own) -> Option<&'a AppOverview> {
    let is_from_here = |app: &&AppOverview| own.is_at(&app.path);
    let named = apps.iter().filter(is_from_here).find(|app| own.app.as_ref() == Some(&app.app));
    named.or_else(|| apps.iter().find(is_from_here))
}

fn does_not_run(apps: &[AppOverview], own: &Own) -> String {
    let file = own.file.display();
    let Some(name) = &own.app else {
        return format!("{file} does not tell which app is meant; `synod check {file}` shows why");
    };
    let hint = match apps {
        [] => "`synod up` starts it".to_owned(),
        apps => match apps.iter().find(|app| app.app == *name) {
            Some(other) if other.path.exists() => {
                format!(
                    "{name} runs from {}, and its name means that one, as in `synod down {name}`",
                    other.path.display()
                )
            }
            Some(other) => format!(
                "{name} runs from {}, which is gone: `synod up` here takes it over, and `synod down \
                 {name}` ends it",
                other.path.display()
            ),
            None => format!("`synod up` starts it, or name one that runs: {}", names(apps)),
        },
    };
    format!("{name}, the app of {file}, does not run; {hint}")
}

fn named_service(apps: &[AppOverview], word: &str, own: Option<&Own>) -> Result<Named> {
    let named = |app: &str| Named { app: app.to_owned(), service: word.to_owned() };
    if let Some((app, service)) = word.split_once('/') {
        return Ok(Named { app: named_app(apps, app)?, service: service.to_owned() });
    }
    if own.is_some() {
        return Ok(named(&implied_app(apps, own)?));
    }
    let found: Vec<&AppOverview> = apps.iter().filter(|app| has(app, word)).collect();
    match found.as_slice() {
        [app] => Ok(named(&app.app)),
        [] if apps.len() > 1 => {
            let message = format!("no app has a service {word}; there are: {}", names(apps));
            Err(Failure::new(FailureKind::NotFound, message).into())
        }
        [] => Ok(named(&implied_app(apps, None)?)),
        several => {
            let names: Vec<String> =
                several.iter().map(|app| format!("{}/{word}", app.app)).collect();
            let message = format!("several apps have {word}; name one of: {}", names.join(", "));
            Err(Failure::new(FailureKind::Usage, message).into())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use synod_jobs::AppState;

    use super::*;

    fn running(app: &str, file: &Path) -> AppOverview {
        let path = file.to_owned();
        AppOverview { app: app.into(), path, state: AppState::Run, services: Vec::new() }
    }

    #[test]
    fn only_the_app_of_the_manifest_here_is_meant() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let file = |name: &str| {
            let file = dir.path().join(name);
            fs::write(&file, "").expect("it can be written");
            file
        };
        let (ours, theirs, gone) = (file("ours"), file("theirs"), dir.path().join("gone"));
        let own = Own { file: ours.clone(), app: Some("own".into()) };
        let check = |apps: &[AppOverview], own: Option<&Own>, expect: Result<&str, &str>| match (
            implied_app(apps, own),
            expect,
        ) {
            (Ok(app), Ok(expect)) => assert_eq!(app, expect),
            (Err(error), Err(expect)) => {
                let error = error.to_string();
                assert!(error.contains(expect), "{error}");
            }
            (got, expect) => panic!("{got:?}, and not {expect:?}"),
        };
        let other = running("other", &theirs);
        check(std::slice::from_ref(&other), Some(&own), Err("own, the app of"));
        check(&[], Some(&own), Err("does not run; `synod up` starts it"));
        check(&[other.clone(), running("own", &ours)], Some(&own), Ok("own"));
        check(&[other.clone(), running("earlier", &ours)], Some(&own), Ok("earlier"));
        check(&[running("earlier", &ours), running("own", &ours)], Some(&own), Ok("own"));
        check(&[running("own", &gone)], Some(&own), Err("`synod up` here takes it over"));
        check(&[running("own", &theirs)], Some(&own), Err("own runs from"));
        check(std::slice::from_ref(&other), None, Ok("other"));
        check(&[other, running("own", &ours)], None, Err("name one of: other, own"));
    }
}
