//! Renders an app as a manifest with explicit defaults.

mod automation;
mod container;
mod mesh;
mod route;

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use synod_spec::{
    App, ConfigSource, ConfigSpec, ExternalSource, Kind, Listener, NeedCondition, OnDead, Overlap,
    Port, Probe, ProbeAction, ProbeRole, RestartWhen, Retention, SagaAction, SagaSpec, SagaStep,
    Schedule, SecretSource, Service, StartAt, Subscription, Template,
};
use synod_text::{format_duration, format_size};
use synod_toml::is_bare_key;

use crate::data::map_path;
use crate::port::protocol_name;
use route::KeyWriter;

/// Renders the app as TOML with every default written out.
///
/// Parsing the result at [`App::path`] gives an equal app. Paths under the manifest's directory are
/// written as relative paths. Scripts parse the result, so it keeps the older spellings
/// `side_by_side` and `"go-on"`.
#[must_use]
pub fn expand(app: &App) -> String {
    let mut out = format!("app = {}\n", quote_literal(&app.name));
    let base = app.path.parent().unwrap_or(&app.path);
    // Writing to a string cannot fail.
    let _ = mesh::write_mesh(&mut out, app);
    for (name, config) in &app.configs {
        let _ = write_config(&mut out, name, config, base);
    }
    for (name, source) in &app.secrets {
        let _ = write_secret(&mut out, name, source, base);
    }
    for service in app.services.values() {
        let _ = match &service.external {
            Some(source) => write_external(&mut out, service, source),
            None => write_service(&mut out, app, service, base),
        };
    }
    KeyWriter(&mut out).routes(&app.routes);
    for subscription in app.subscriptions.values() {
        let _ = write_subscription(&mut out, subscription);
    }
    for saga in app.sagas.values() {
        let _ = write_saga(&mut out, saga);
    }
    for schedule in app.schedules.values() {
        let _ = write_schedule(&mut out, schedule);
    }
    let _ = write_retention(&mut out, app.retention);
    out
}

fn write_config(
    out: &mut String,
    name: &str,
    config: &ConfigSpec,
    base: &Path,
) -> std::fmt::Result {
    writeln!(out, "\n[config.{}]", format_key(name))?;
    let path = |path: &Path| quote_literal(&relative(path, base));
    match &config.source {
        ConfigSource::File(file) => writeln!(out, "file = {}", path(file))?,
        ConfigSource::From { app, name } => return writeln!(out, "from = \"{app}/{name}\""),
        ConfigSource::Value(text) => writeln!(out, "value = {}", quote_literal(text))?,
    }
    writeln!(out, "format = \"{}\"", config.format.name())?;
    if let Some(schema) = &config.schema {
        writeln!(out, "schema = {}", path(schema))?;
    }
    for (profile, file) in &config.profiles {
        writeln!(out, "profiles.{} = {}", format_key(profile), path(file))?;
    }
    writeln!(out, "active = {}", array(config.active.iter().map(|name| quote_literal(name))))
}

fn write_secret(
    out: &mut String,
    name: &str,
    source: &SecretSource,
    base: &Path,
) -> std::fmt::Result {
    writeln!(out, "\n[secret.{}]", format_key(name))?;
    match source {
        SecretSource::Command => Ok(()),
        SecretSource::Env(variable) => writeln!(out, "env = {}", quote_literal(variable)),
        SecretSource::File(file) => {
            writeln!(out, "file = {}", quote_literal(&relative(file, base)))
        }
        SecretSource::Generate { bytes } => writeln!(out, "generate = \"{bytes}B\""),
    }
}

fn write_external(
    out: &mut String,
    service: &Service,
    source: &ExternalSource,
) -> std::fmt::Result {
    writeln!(out, "\n[external.{}]", format_key(&service.name))?;
    writeln!(out, "consul = {}", quote_literal(&source.consul))?;
    if let Some(tag) = &source.tag {
        writeln!(out, "tag = {}", quote_literal(tag))?;
    }
    if let Some(port) = service.ports.first() {
        writeln!(out, "proto = \"{}\"", protocol_name(port.protocol))?;
    }
    KeyWriter(out).resilience(&service.resilience);
    Ok(())
}

fn write_service(out: &mut String, app: &App, service: &Service, base: &Path) -> std::fmt::Result {
    writeln!(out, "\n[service.{}]", format_key(&service.name))?;
    let service_kind = match service.kind {
        Kind::Service if service.place.per_node => "daemon",
        Kind::Service => "service",
        Kind::Task => "task",
    };
    writeln!(out, "kind = \"{service_kind}\"")?;
    if let Some(container) = &service.container {
        container::write_container(out, container, base)?;
    }
    if let Some(artifact) = &service.artifact {
        writeln!(out, "artifact = {}", quote_literal(&relative(&artifact.path, base)))?;
    }
    if !service.run.is_empty() {
        writeln!(out, "run = {}", array(service.run.iter().map(quote_template)))?;
    }
    writeln!(out, "dir = {}", quote_literal(&relative(&service.dir, base)))?;
    if let Some(data) = &service.data {
        let relative_path = map_path(data, |path| relative(Path::new(path), base).into());
        writeln!(out, "data = {}", quote_template(&relative_path))?;
    }
    let paths =
        |paths: &[PathBuf]| array(paths.iter().map(|path| quote_literal(&relative(path, base))));
    if !service.env_files.is_empty() {
        writeln!(out, "env_file = {}", paths(&service.env_files))?;
    }
    for (name, source) in &service.files {
        writeln!(out, "files.{} = \"{source}\"", format_key(name))?;
    }
    if !service.files.is_empty() {
        writeln!(out, "reload = {}", quote_literal(&service.reload.to_string()))?;
    }
    if !service.watch.is_empty() {
        writeln!(out, "watch = {}", paths(&service.watch))?;
    }
    if let Some(user) = &service.user {
        writeln!(out, "user = {}", quote_literal(user))?;
    }
    if service.merge_otel_env {
        writeln!(out, "merge_otel_env = true")?;
    }
    if service.close_stdin {
        writeln!(out, "stdin = \"closed\"")?;
    }
    if let Some(build) = &service.build {
        let command = quote_literal(&build.command);
        let timeout = format_duration(build.timeout);
        writeln!(out, "build = {{ command = {command}, timeout = \"{timeout}\" }}")?;
    }
    if let Some(listing) = &service.consul {
        let tags = array(listing.tags.iter().map(|tag| quote_literal(tag)));
        writeln!(out, "consul = {{ name = {}, tags = {tags} }}", quote_literal(&listing.name))?;
    }
    write_placement(out, service)?;
    container::write_resources(out, service.resources)?;
    if !service.ports.is_empty() {
        writeln!(out, "ports = {}", inline_table(service.ports.iter().map(format_port)))?;
    }
    let needs = service.needs.iter().map(|need| {
        let condition = match need.condition {
            NeedCondition::Done => "done",
            NeedCondition::Ready => "ready",
            NeedCondition::Started => "started",
        };
        format!("\"{}:{condition}\"", need.service)
    });
    writeln!(out, "needs = {}", array(needs))?;
    mesh::write_egress(out, app, &service.name)?;
    let restart = &service.restart;
    let codes = array(restart.ok_exit.iter().map(i32::to_string));
    let (min, max) = (format_duration(restart.backoff_min), format_duration(restart.backoff_max));
    let reset = format_duration(restart.reset);
    let tries = restart.tries.map_or_else(String::new, |tries| format!(", tries = {tries}"));
    let when = match restart.when {
        RestartWhen::Always => "",
        RestartWhen::Never => "when = \"never\", ",
        RestartWhen::OnFailure => "when = \"on-failure\", ",
    };
    writeln!(
        out,
        "restart = {{ {when}backoff = \"{min}..{max}\", reset = \"{reset}\", \
         ok_exit = {codes}{tries} }}"
    )?;
    let grace = format_duration(service.stop.grace);
    let signal = match service.image() {
        Some(image) if image.inherits_stop_signal => String::new(),
        _ => format!("signal = {}, ", quote_literal(&service.stop.signal)),
    };
    writeln!(out, "stop = {{ {signal}grace = \"{grace}\" }}")?;
    writeln!(out, "update = {}", automation::format_update(service))?;
    if let Some(schedule) = &service.schedule {
        automation::write_task_schedule(out, schedule)?;
    }
    KeyWriter(out).resilience(&service.resilience);

    if service.kind == Kind::Service {
        let health = &service.health;
        writeln!(out, "\n[service.{}.health]", format_key(&service.name))?;
        let ready = format_probe(ProbeRole::Ready, health.ready.as_ref());
        match (service.image().is_some_and(|image| image.inherits_health), &health.ready) {
            (true, None) => writeln!(out, "ready = \"image\"")?,
            (true, Some(_)) => {
                writeln!(out, "# ready is the image's health check, or else {ready}")?;
            }
            (false, _) => writeln!(out, "ready = {ready}")?,
        }
        writeln!(out, "live = {}", format_probe(ProbeRole::Live, health.live.as_ref()))?;
        writeln!(out, "start = {}", format_probe(ProbeRole::Start, health.start.as_ref()))?;
    }
    if !service.env.is_empty() {
        writeln!(out, "\n[service.{}.env]", format_key(&service.name))?;
        for (name, value) in &service.env {
            writeln!(out, "{} = {}", format_key(name), quote_template(value))?;
        }
    }
    Ok(())
}

fn write_placement(out: &mut String, service: &Service) -> std::fmt::Result {
    let place = &service.place;
    if service.singleton {
        writeln!(out, "singleton = true")?;
    }
    if let Some(autoscale) = &service.autoscale {
        writeln!(out, "instances = {}", automation::format_autoscale(autoscale))?;
    } else if !place.per_node {
        writeln!(out, "instances = {}", service.instances)?;
    }
    if !place.require.is_empty() {
        let conditions = place.require.iter().map(|condition| quote_literal(condition));
        writeln!(out, "place.require = {}", array(conditions))?;
    }
    if let Some(label) = &place.spread {
        writeln!(out, "place.spread = {}", quote_literal(label))?;
    }
    Ok(())
}

fn write_subscription(out: &mut String, subscription: &Subscription) -> std::fmt::Result {
    writeln!(out, "\n[subscription.{}]", format_key(&subscription.name))?;
    writeln!(
        out,
        "on = {}",
        array(subscription.on.iter().map(|event_type| quote_literal(event_type)))
    )?;
    if let Some(to) = &subscription.to {
        writeln!(out, "to = {}", quote_literal(&format_endpoint(to)))?;
    }
    if let Some(key) = &subscription.key {
        writeln!(out, "key = {}", quote_literal(key))?;
        writeln!(out, "side_by_side = {}", subscription.concurrency)?;
    }
    let from = match subscription.from {
        StartAt::Now => "now",
        StartAt::Start => "start",
    };
    writeln!(out, "from = \"{from}\"")?;
    writeln!(out, "timeout = \"{}\"", format_duration(subscription.timeout))?;
    let (min, max) = (subscription.backoff_min, subscription.backoff_max);
    writeln!(out, "backoff = \"{}..{}\"", format_duration(min), format_duration(max))?;
    writeln!(out, "give_up = \"{}\"", format_duration(subscription.give_up))?;
    let on_dead = match subscription.on_dead {
        OnDead::Continue => "go-on",
        OnDead::Hold => "hold",
    };
    writeln!(out, "on_dead = \"{on_dead}\"")
}

fn write_retention(out: &mut String, retention: Retention) -> std::fmt::Result {
    let Retention { age, bytes, count } = retention;
    if retention != Retention::default() {
        writeln!(out, "\n[events]")?;
    }
    if let Some(age) = age {
        writeln!(out, "keep = \"{}\"", format_duration(age))?;
    }
    if let Some(bytes) = bytes {
        writeln!(out, "keep_size = \"{}\"", format_size(bytes))?;
    }
    if let Some(count) = count {
        writeln!(out, "keep_count = {count}")?;
    }
    Ok(())
}

fn write_saga(out: &mut String, saga: &SagaSpec) -> std::fmt::Result {
    writeln!(out, "\n[saga.{}]", format_key(&saga.name))?;
    if let Some(on) = &saga.on {
        writeln!(out, "on = {}", quote_literal(on))?;
    }
    let expected = saga.steps.iter().filter_map(|step| match &step.action {
        SagaAction::Expect(event_type) => Some(quote_literal(event_type)),
        _ => None,
    });
    let expected: Vec<_> = expected.collect();
    let deadline = format_duration(saga.deadline);
    if !expected.is_empty() {
        return writeln!(out, "expect = {}\nwithin = \"{deadline}\"", array(expected.into_iter()));
    }
    writeln!(out, "deadline = \"{deadline}\"")?;
    writeln!(out, "steps = [")?;
    for step in &saga.steps {
        writeln!(out, "  {},", inline_table(saga_step_fields(step)))?;
    }
    writeln!(out, "]")
}

fn saga_step_fields(step: &SagaStep) -> Vec<String> {
    let (action_key, value) = match &step.action {
        SagaAction::Approval(prompt) => ("approval", quote_literal(prompt)),
        SagaAction::Call(to) => ("call", quote_literal(&format_endpoint(to))),
        SagaAction::Expect(event_type) => ("expect", quote_literal(event_type)),
        SagaAction::Publish(event_type) => ("publish", quote_literal(event_type)),
        SagaAction::Saga(name) => ("saga", quote_literal(name)),
        SagaAction::Sleep(duration) => ("sleep", quote_literal(&format_duration(*duration))),
        SagaAction::WaitFor(event_type) => ("wait_for", quote_literal(event_type)),
    };
    let mut fields =
        vec![format!("name = {}", quote_literal(&step.name)), format!("{action_key} = {value}")];
    if let Some(undo) = &step.undo {
        fields.push(format!("undo = {}", quote_literal(&format_endpoint(undo))));
    }
    fields.push(format!("after = {}", array(step.after.iter().map(|name| quote_literal(name)))));
    if step.is_pivot {
        fields.push("pivot = true".to_owned());
    }
    if let SagaAction::Call(_) = step.action {
        let (min, max) = (format_duration(step.retry_min), format_duration(step.retry_max));
        fields.push(format!("retry = \"{min}..{max}\""));
        fields.push(format!("timeout = \"{}\"", format_duration(step.timeout)));
    }
    fields
}

/// Formats an endpoint in manifest syntax.
fn format_endpoint(Listener { service, port, path }: &Listener) -> String {
    format!("{service}:{port}{path}")
}

fn write_schedule(out: &mut String, schedule: &Schedule) -> std::fmt::Result {
    writeln!(out, "\n[schedule.{}]", format_key(&schedule.name))?;
    writeln!(out, "cron = {}", quote_literal(&schedule.cron))?;
    writeln!(out, "zone = {}", quote_literal(&schedule.zone))?;
    writeln!(out, "event = {}", quote_literal(&schedule.event))?;
    let overlap = match schedule.overlap {
        Overlap::All => "all",
        Overlap::Skip => "skip",
    };
    writeln!(out, "overlap = \"{overlap}\"")
}

fn format_port(port: &Port) -> String {
    let number = port.number.map_or("\"auto\"".to_owned(), |number| number.to_string());
    let protocol = protocol_name(port.protocol);
    let mut fields = vec![format!("port = {number}"), format!("proto = \"{protocol}\"")];
    if !port.publish.is_empty() {
        let addresses = port.publish.iter().map(|address| quote(&address.to_string()));
        fields.push(format!("publish = {}", array(addresses)));
    }
    format!("{} = {}", format_key(&port.name), inline_table(fields))
}

fn format_probe(role: ProbeRole, probe: Option<&Probe>) -> String {
    let Some(probe) = probe else { return "\"none\"".to_owned() };
    let every = probe.explicit_interval(role).map_or_else(|| "auto".to_owned(), format_duration);
    let mut fields = vec![
        format!("check = {}", format_check(&probe.action)),
        format!("every = \"{every}\""),
        format!("timeout = \"{}\"", format_duration(probe.timeout)),
    ];
    if role != ProbeRole::Start {
        fields.push(format!("fails = {}", probe.failure_threshold));
    }
    fields.push(format!("grace = \"{}\"", format_duration(probe.grace)));
    inline_table(fields)
}

fn format_check(action: &ProbeAction) -> String {
    let check = match action {
        ProbeAction::Exec { command } => format!("exec:{command}"),
        ProbeAction::ExecArgs { args } => return array(args.iter().map(|arg| quote_literal(arg))),
        ProbeAction::Grpc { port, service } if service.is_empty() => format!("grpc:{port}"),
        ProbeAction::Grpc { port, service } => format!("grpc:{port}/{service}"),
        ProbeAction::Http { port, path } => format!("http:{port}{path}"),
        ProbeAction::Log { pattern } => format!("log:{pattern}"),
        ProbeAction::Tcp { port } => format!("tcp:{port}"),
    };
    quote_literal(&check)
}

/// Returns `dir` relative to `base`, or unchanged if it is outside `base`.
fn relative(dir: &Path, base: &Path) -> String {
    match dir.strip_prefix(base) {
        Ok(relative_path) if relative_path.as_os_str().is_empty() => ".".to_owned(),
        Ok(relative_path) => relative_path.to_string_lossy().into_owned(),
        Err(_) => dir.to_string_lossy().into_owned(),
    }
}

pub(crate) fn array(values: impl IntoIterator<Item = String>) -> String {
    let values: Vec<_> = values.into_iter().collect();
    format!("[{}]", values.join(", "))
}

pub(crate) fn inline_table(fields: impl IntoIterator<Item = String>) -> String {
    let fields: Vec<_> = fields.into_iter().collect();
    format!("{{ {} }}", fields.join(", "))
}

/// Quotes `text`, escaping anything that looks like a reference.
fn quote_literal(text: &str) -> String {
    quote_template(&Template::literal(text))
}

fn quote_template(template: &Template) -> String {
    quote(&template.to_string())
}

pub(crate) fn format_key(name: &str) -> String {
    if is_bare_key(name) { name.to_owned() } else { quote(name) }
}

/// Formats `text` as a TOML basic string.
pub(crate) fn quote(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for character in text.chars() {
        match character {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            control if control.is_control() => {
                out.push_str(&format!("\\u{:04X}", u32::from(control)));
            }
            other => out.push(other),
        }
    }
    out.push('"');
    out
}
