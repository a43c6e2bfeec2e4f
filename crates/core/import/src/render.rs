//! Renders a draft as commented TOML.

use synod_compose::toml::{comment, key, list, string};

use crate::command::{RunCommand, escape_references};
use crate::draft::{DraftPort, DraftService, ImportIssue, ManifestDraft};

pub(crate) fn manifest(draft: &ManifestDraft) -> String {
    let intro = format!("Written by `synod init` from {}. `synod check` checks it.", draft.source);
    let mut text = comment(&intro, "");
    text += &format!("app = {}\n", string(&draft.app));
    let general = draft
        .issues
        .iter()
        .filter(|issue| draft.services.iter().all(|service| !service.issues.contains(issue)));
    text.extend(general.map(todo_comment));
    for service in &draft.services {
        text.push('\n');
        text.extend(service.comments.iter().map(|line| comment(line, "")));
        text.extend(service.issues.iter().map(todo_comment));
        let prefix = if service.is_disabled { "# " } else { "" };
        text.extend(tables(service).join("\n").lines().map(|line| format!("{prefix}{line}\n")));
    }
    if let Some(target) = &draft.route_target {
        let app = &draft.app;
        let routes = format!(
            "The gateway serves this at {app}.localhost, and each HTTP service at \
             SERVICE.{app}.localhost."
        );
        text += &format!("\n{}[route.{target}]\nto = {}\n", comment(&routes, ""), string(target));
    }
    text
}

/// Renders the service's table, once for each of its profiles.
fn tables(service: &DraftService) -> Vec<String> {
    let name = &service.name;
    let mut headers: Vec<String> = service
        .profiles
        .iter()
        .map(|profile| format!("[profile.{profile}.service.{name}]"))
        .collect();
    if headers.is_empty() {
        headers.push(format!("[service.{name}]"));
    }
    headers.into_iter().flat_map(|header| std::iter::once(header).chain(keys(service))).collect()
}

fn keys(service: &DraftService) -> Vec<String> {
    let text = |value: &Option<String>| value.as_deref().map(string);
    let path = |path: &String| string(&escape_references(path));
    let keys = [
        ("kind", service.is_task.then(|| string("task"))),
        ("dir", (service.dir != ".").then(|| path(&service.dir))),
        ("build", text(&service.build)),
        ("run", Some(service.run.as_ref().map_or_else(|| string(""), command))),
        ("data", text(&service.data)),
        ("user", text(&service.user)),
        ("instances", service.instances.map(|count| count.to_string())),
        ("needs", list(service.needs.iter().map(|name| string(name)))),
        ("health.ready", text(&service.ready)),
        ("restart.when", (service.may_finish && !service.is_task).then(|| string("on-failure"))),
        ("stop.signal", text(&service.stop_signal)),
        ("stop.grace", text(&service.stop_grace)),
        ("env_file", list(service.env_files.iter().map(path))),
    ];
    let mut lines: Vec<String> =
        keys.into_iter().filter_map(|(key, value)| Some(format!("{key} = {}", value?))).collect();
    let after_run =
        lines.iter().position(|line| line.starts_with("run")).map_or(0, |index| index + 1);
    lines.splice(after_run..after_run, service.ports.iter().enumerate().map(port));
    let variable =
        |(name, value): &(String, String)| format!("env.{} = {}", key(name), string(value));
    lines.extend(service.env.iter().map(variable));
    lines
}

fn port((index, port): (usize, &DraftPort)) -> String {
    let DraftPort { fixed, protocol } = port;
    let name =
        if index == 0 { (*protocol).to_owned() } else { format!("{protocol}-{}", index + 1) };
    let number = fixed.map_or_else(|| string("auto"), |number| number.to_string());
    match *protocol {
        "http" => format!("ports.{name} = {number}"),
        _ => format!("ports.{name} = {{ port = {number}, proto = \"{protocol}\" }}"),
    }
}

fn command(command: &RunCommand) -> String {
    let is_plain = |word: &String| {
        let word = word.replace("${", "").replace('}', "");
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,@%+".contains(c);
        !word.is_empty() && word.chars().all(is_plain)
    };
    match command {
        RunCommand::Shell(script) if fits_multiline_literal(script) => {
            format!("[\"sh\", \"-c\", '''\n{script}''']")
        }
        RunCommand::Shell(script) => format!("[\"sh\", \"-c\", {}]", string(script)),
        RunCommand::Words(words) if words.iter().all(is_plain) => string(&words.join(" ")),
        RunCommand::Words(words) => list(words.iter().map(|word| string(word))).unwrap_or_default(),
    }
}

/// Returns whether `script` can be written unchanged as a multi-line TOML literal.
fn fits_multiline_literal(script: &str) -> bool {
    script.ends_with('\n')
        && !script.contains("'''")
        && !script.contains(|c: char| c.is_control() && c != '\n')
}

fn todo_comment(issue: &ImportIssue) -> String {
    comment(&format!("TODO: {}; {}.", issue.problem, issue.remedy), "  ")
}
