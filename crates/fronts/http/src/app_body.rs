//! Validates the body of plan and apply requests.

use synod_agent::{EnvReference, SuppliedEnvironment, references};
use synod_api::ApplyBody;
use synod_controller::ChangeNote;
use synod_deploy::DeployRequest;
use synod_jobs::ApplyParams;
use synod_jobs::format::NEWEST_FORMAT;
use synod_rest::{Problem, ProblemKind, is_valid_name};
use synod_spec::{App, Auth};
use synod_sys::clock::now_ms;

mod automation;
mod containers;
mod values;

pub(crate) use containers::check_resolved;

/// Validates `body` and splits it into the app and the caller's environment. Without the latter,
/// variable references are checked against `daemon_env`.
pub(crate) fn validate(
    body: ApplyBody,
    daemon_env: &SuppliedEnvironment,
) -> Result<(DeployRequest, Option<SuppliedEnvironment>), Problem> {
    let ApplyBody {
        format,
        app,
        builds,
        sources,
        orphan_after_ms,
        mut caller_env,
        force,
        on_save,
        skip_canary,
        configs,
        secrets,
        author,
        message,
    } = body;
    if let Some(format) = format.filter(|format| *format > NEWEST_FORMAT) {
        let detail = format!(
            "the manifest needs a newer daemon (it has format {format}, and this daemon supports \
             up to {NEWEST_FORMAT}); `synod daemon restart` finishes the upgrade"
        );
        return Err(Problem::new(ProblemKind::Unsupported, detail));
    }
    if let Some(environment) = &mut caller_env {
        remove_secret_sources(&app, environment);
    }
    let params = ApplyParams { app, builds, sources, orphan_after_ms, force, on_save, skip_canary };
    let note = ChangeNote::new(synod_rest::author(author), message, now_ms());
    let request = DeployRequest { params, configs, secrets, note, rollback_to: None };
    let app = &request.params.app;
    check(app)
        .and_then(|()| values::check(&request))
        .and_then(|()| check_environment(app, caller_env.as_ref().unwrap_or(daemon_env)))
        .map_err(|detail| Problem::new(ProblemKind::InvalidBody, detail))?;
    Ok((request, caller_env))
}

/// Removes the variables that secrets are read from. The environment is saved unencrypted, and all
/// services inherit it.
fn remove_secret_sources(app: &App, environment: &mut SuppliedEnvironment) {
    for name in app.secret_variables() {
        environment.environment.remove(name);
        environment.dotenv.remove(name);
        for variables in environment.env_files.values_mut() {
            variables.remove(name);
        }
    }
}

fn check(app: &App) -> Result<(), String> {
    check_name("app", &app.name)?;
    for (name, service) in &app.services {
        check_name("service", name)?;
        check_key_matches_name("service", name, &service.name)?;
        for port in &service.ports {
            check_name("port", &port.name)?;
        }
        for need in &service.needs {
            check_service_exists(app, &need.service, &format!("service {name} needs"))?;
        }
        if !service.dir.is_absolute() {
            return Err(format!("the dir of service {name} must be an absolute path"));
        }
        containers::check(service)
            .and_then(|()| automation::check(service))
            .map_err(|reason| format!("service {name}: {reason}"))?;
        let runs_nothing = service.run.is_empty() && service.image().is_none();
        if service.external.is_some() {
            if !runs_nothing
                || service.instances > 0
                || service.place.per_node
                || service.ports.len() != 1
            {
                return Err(format!("external service {name} must have one port, and run nothing"));
            }
        } else if runs_nothing {
            return Err(format!("service {name} must run something"));
        }
    }
    for (name, route) in &app.routes {
        check_name("route", name)?;
        check_key_matches_name("route", name, &route.name)?;
        for service in route.service_names() {
            check_service_exists(app, service, &format!("route {name} leads to"))?;
        }
        if route.policies.auth == Some(Auth::default()) {
            return Err(format!("the auth of route {name} must have a method"));
        }
    }
    for (name, subscription) in &app.subscriptions {
        check_name("subscription", name)?;
        check_key_matches_name("subscription", name, &subscription.name)?;
        if let Some(to) = &subscription.to {
            check_service_exists(app, &to.service, &format!("subscription {name} is sent to"))?;
        }
    }
    for (name, schedule) in &app.schedules {
        check_name("schedule", name)?;
        check_key_matches_name("schedule", name, &schedule.name)?;
    }
    Ok(())
}

/// Checks that the caller sent every variable and env file that the manifest refers to.
fn check_environment(app: &App, environment: &SuppliedEnvironment) -> Result<(), String> {
    for (name, service) in &app.services {
        let is_secret =
            |used: &EnvReference<'_>| app.secret_variables().any(|name| name == used.name);
        if let Some(EnvReference { name: variable, .. }) = references(service).find(is_secret) {
            return Err(format!(
                "service {name} refers to ${{env.{variable}}}, which is the source of a secret; \
                 refer to the secret instead"
            ));
        }
        let unset = references(service).find(|reference| environment.value(*reference).is_none());
        if let Some(EnvReference { name: variable, .. }) = unset {
            return Err(format!(
                "service {name} refers to ${{env.{variable}}}, which is not set; send it in \
                 `surroundings.environment`"
            ));
        }
        if !service.env_files.is_empty() && !environment.env_files.contains_key(name) {
            return Err(format!(
                "service {name} has an env_file; send its variables in \
                 `surroundings.env_files.{name}`"
            ));
        }
    }
    Ok(())
}

fn check_name(kind: &str, name: &str) -> Result<(), String> {
    if is_valid_name(name) {
        return Ok(());
    }
    Err(format!("{name:?} is not a valid {kind} name: use lower-case letters, digits and hyphens"))
}

fn check_key_matches_name(kind: &str, key: &str, name: &str) -> Result<(), String> {
    if key == name {
        return Ok(());
    }
    Err(format!("{kind} {key} has the mismatched name {name:?}"))
}

fn check_service_exists(app: &App, service: &str, referrer: &str) -> Result<(), String> {
    if app.services.contains_key(service) {
        return Ok(());
    }
    Err(format!("{referrer} {service:?}, which is not a service of the app"))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use serde_json::json;
    use synod_api::AppliedManifest;
    use synod_spec::{FileSource, Reload, SecretSource, Service};

    use super::*;

    fn body() -> ApplyBody {
        let text = r#"
            app = "shop"
            config.prices.value = "1"
            secret.db.env = "PASSWORD"
            [service.web]
            run = "./web"
            ports = { http = "auto" }
            env = { DB = "${secret.db}", MODE = "${env.MODE:-dev}" }
            files = { prices = "config.prices" }
        "#;
        let app = synod_manifest::parse(text, Path::new("/srv/app.toml"), &Default::default());
        let app = &json!(AppliedManifest { app: app.unwrap() })["app"];
        let variables = json!({ "PASSWORD": "hidden", "MODE": "prod" });
        let files = json!({ "web": variables });
        let environment =
            json!({ "environment": variables, "dotenv": variables, "env_files": files });
        serde_json::from_value(json!({ "app": app, "surroundings": environment })).unwrap()
    }

    #[test]
    fn secret_sources_are_removed_from_the_environment() {
        let (_, environment) = validate(body(), &SuppliedEnvironment::default()).unwrap();
        let saved = json!(environment).to_string();
        assert!(saved.contains("prod") && !saved.contains("hidden"), "{saved}");
    }

    #[test]
    fn invalid_uses_of_values_are_refused() {
        let check = |expected: &str, edit: &dyn Fn(&mut ApplyBody)| {
            let mut body = body();
            edit(&mut body);
            let problem = validate(body, &SuppliedEnvironment::default()).unwrap_err();
            assert!(problem.detail.contains(expected), "{problem:?}");
        };
        check("declares no config", &|body| body.app.configs.clear());
        check("declares no secret", &|body| body.app.secrets.clear());
        check("`secrets` has", &|body| body.secrets.extend([("x".into(), Default::default())]));
        for (expected, name, source) in [
            ("valid secret name", "a/b", SecretSource::Command),
            ("8 to 1024 bytes", "db", SecretSource::Generate { bytes: u32::MAX }),
            ("source of a secret", "db", SecretSource::Env("MODE".into())),
        ] {
            check(expected, &|body| body.app.secrets.extend([(name.into(), source.clone())]));
        }
        let check = |expected, edit: &dyn Fn(&mut Service)| {
            check(expected, &|body| body.app.services.values_mut().for_each(edit));
        };
        for (expected, name) in
            [("file name", "../x"), ("file name", "/x"), ("directory", "prices/x")]
        {
            check(expected, &|web| {
                web.files.extend([(name.into(), FileSource::Config("prices".into()))]);
            });
        }
        let http = |port: &str, path: &str| Reload::Http { port: port.into(), path: path.into() };
        check("visible to all users", &|web| web.run.push(web.env["DB"].clone()));
        check("cannot send", &|web| web.reload = Reload::Signal("KILL".into()));
        check("unknown port", &|web| web.reload = http("admin", "/"));
        check("invalid path", &|web| web.reload = http("http", "/a b"));
    }
}
