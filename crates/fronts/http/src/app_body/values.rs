//! Validates the configurations and secrets of a request, which need not come from the manifest
//! parser.

use std::ops::RangeInclusive;
use std::path::Path;

use synod_deploy::DeployRequest;
use synod_spec::{
    App, ConfigSource, Reload, SecretSource, Service, TemplateSegment, check_file_name,
};

use super::check_name;

const GENERATED_BYTES: RangeInclusive<u32> = 8..=1024;

pub(super) fn check(request: &DeployRequest) -> Result<(), String> {
    let app = &request.params.app;
    check_declarations(app)?;
    for (name, service) in &app.services {
        check_references(app, service)
            .and_then(|()| check_files(service))
            .and_then(|()| check_reload(service))
            .map_err(|reason| format!("service {name}: {reason}"))?;
    }
    for (name, route) in &app.routes {
        let mut secrets = route.secret_names().into_iter();
        if let Some(secret) = secrets.find(|secret| !app.secrets.contains_key(*secret)) {
            return Err(format!("route {name}: the app declares no secret {secret:?}"));
        }
    }
    for name in request.configs.keys() {
        let source = app.configs.get(name).map(|config| &config.source);
        if !matches!(source, Some(ConfigSource::File(_) | ConfigSource::Value(_))) {
            return Err(format!(
                "`configs` has {name:?}, which the app does not declare with `file` or `value`"
            ));
        }
    }
    for name in request.secrets.keys() {
        if !matches!(app.secrets.get(name), Some(SecretSource::Env(_) | SecretSource::File(_))) {
            return Err(format!(
                "`secrets` has {name:?}, which the app does not declare with `env` or `file`"
            ));
        }
    }
    Ok(())
}

fn check_declarations(app: &App) -> Result<(), String> {
    for (name, config) in &app.configs {
        check_name("config", name)?;
        if let ConfigSource::From { app, name } = &config.source {
            check_name("app", app)?;
            check_name("config", name)?;
        }
    }
    for (name, source) in &app.secrets {
        check_name("secret", name)?;
        if matches!(source, SecretSource::Generate { bytes } if !GENERATED_BYTES.contains(bytes)) {
            let (min, max) = GENERATED_BYTES.into_inner();
            return Err(format!("secret {name} must generate {min} to {max} bytes"));
        }
    }
    Ok(())
}

fn check_references(app: &App, service: &Service) -> Result<(), String> {
    if let Some(name) = service.config_names().iter().find(|name| !app.configs.contains_key(**name))
    {
        return Err(format!("the app declares no configuration {name:?}"));
    }
    if let Some(name) = service.secret_names().iter().find(|name| !app.secrets.contains_key(**name))
    {
        return Err(format!("the app declares no secret {name:?}"));
    }
    let mut arguments = service.run.iter().flat_map(|argument| &argument.segments);
    match arguments.find(|segment| matches!(segment, TemplateSegment::Secret { .. })) {
        Some(secret) => {
            Err(format!("`run` is visible to all users; pass {secret} in `env` or `files`"))
        }
        None => Ok(()),
    }
}

fn check_files(service: &Service) -> Result<(), String> {
    for name in service.files.keys() {
        check_file_name(name).map_err(|reason| format!("invalid file name {name:?}: {reason}"))?;
        let mut parents = Path::new(name).ancestors().skip(1).filter_map(Path::to_str);
        if let Some(parent) = parents.find(|parent| service.files.contains_key(*parent)) {
            return Err(format!("{parent:?} cannot be both a file and a directory"));
        }
    }
    Ok(())
}

fn check_reload(service: &Service) -> Result<(), String> {
    match &service.reload {
        Reload::Http { port, .. } if service.ports.iter().all(|known| known.name != *port) => {
            Err(format!("`reload` names the unknown port {port:?}"))
        }
        Reload::Http { path, .. }
            if !path.starts_with('/') || path.parse::<http::Uri>().is_err() =>
        {
            Err(format!("`reload` has the invalid path {path:?}"))
        }
        Reload::Signal(signal) if !Reload::SIGNALS.contains(&signal.as_str()) => Err(format!(
            "`reload` cannot send {signal:?}; use one of {}",
            Reload::SIGNALS.join(", ")
        )),
        Reload::Http { .. } | Reload::None | Reload::Roll | Reload::Signal(_) => Ok(()),
    }
}
