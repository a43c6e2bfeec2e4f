//! The body of plan and apply.

use synod_agent::{EnvReference, SuppliedEnvironment, references};
use synod_api::ApplyBody;
use synod_jobs::ApplyParams;
use synod_jobs::format::NEWEST;
use synod_rest::{Problem, ProblemKind, is_name};
use synod_spec::App;

/// What is to be applied, and for whom. Who sends no surroundings has the daemon's `own`.
pub(crate) fn validate(
    body: ApplyBody,
    own: &SuppliedEnvironment,
) -> Result<(ApplyParams, Option<SuppliedEnvironment>), Problem> {
    let ApplyBody {
        format,
        app,
        builds,
        sources,
        orphan_after_ms,
        caller_env: surroundings,
        force,
        on_save,
    } = body;
    if let Some(format) = format.filter(|format| *format > NEWEST) {
        let detail = format!(
            "the manifest says what only a newer daemon understands (format {format}, and this \
                 one reads up to {NEWEST}); `synod daemon restart` finishes the upgrade"
        );
        return Err(Problem::new(ProblemKind::Unsupported, detail));
    }
    check(&app).map_err(|detail| Problem::new(ProblemKind::InvalidBody, detail))?;
    check_surroundings(&app, surroundings.as_ref().unwrap_or(own))
        .map_err(|detail| Problem::new(ProblemKind::InvalidBody, detail))?;
    let apply = ApplyParams { app, builds, sources, orphan_after_ms, force, on_save };
    Ok((apply, surroundings))
}

fn check(app: &App) -> Result<(), String> {
    check_name("app", &app.name)?;
    for (name, service) in &app.services {
        check_name("service", name)?;
        check_same("service", name, &service.name)?;
        for port in &service.ports {
            check_name("port", &port.name)?;
        }
        for need in &service.needs {
            check_there(app, &need.service, &format!("service {name} needs"))?;
        }
        if !service.dir.is_absolute() {
            return Err(format!("the dir of service {name} must be an absolute path"));
        }
        if service.run.is_empty() {
            return Err(format!("service {name} must run something"));
        }
    }
    for (name, route) in &app.routes {
        check_name("route", name)?;
        check_same("route", name, &route.name)?;
        for target in &route.to {
            check_there(app, &target.service, &format!("route {name} leads to"))?;
        }
    }
    for (name, subscription) in &app.subscriptions {
        check_name("subscription", name)?;
        check_same("subscription", name, &subscription.name)?;
        if let Some(to) = &subscription.to {
            check_there(app, &to.service, &format!("subscription {name} is sent to"))?;
        }
    }
    for (name, schedule) in &app.schedules {
        check_name("schedule", name)?;
        check_same("schedule", name, &schedule.name)?;
    }
    Ok(())
}

/// What a manifest takes from its caller, the caller has to send.
fn check_surroundings(app: &App, given: &SuppliedEnvironment) -> Result<(), String> {
    for (name, service) in &app.services {
        let unset = references(service).find(|reference| given.value(*reference).is_none());
        if let Some(EnvReference { name: variable, .. }) = unset {
            return Err(format!(
                "service {name} refers to ${{env.{variable}}}, which is not set; send it in \
                 `surroundings.environment`"
            ));
        }
        if !service.env_files.is_empty() && !given.env_files.contains_key(name) {
            return Err(format!(
                "service {name} has an env_file; send what it says in `surroundings.env_files.{name}`"
            ));
        }
    }
    Ok(())
}

fn check_name(what: &str, name: &str) -> Result<(), String> {
    if is_name(name) {
        return Ok(());
    }
    Err(format!("{name:?} is no {what} name: use lower-case letters, digits and hyphens"))
}

fn check_same(what: &str, key: &str, name: &str) -> Result<(), String> {
    if key == name {
        return Ok(());
    }
    Err(format!("{what} {key} calls itself {name:?}"))
}

fn check_there(app: &App, service: &str, who: &str) -> Result<(), String> {
    if app.services.contains_key(service) {
        return Ok(());
    }
    Err(format!("{who} {service:?}, which is no service of the app"))
}
