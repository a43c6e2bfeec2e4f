//! Reads `service.files` and `service.reload`.

use std::collections::BTreeMap;
use std::path::Path;

use synod_spec::{FileSource, Kind, Protocol, Reload, TemplateSegment, check_file_name};
use synod_text::did_you_mean;
use synod_toml::{TomlEntry, TomlNode};

use crate::outline::OutlineService;
use crate::path::is_request_path;
use crate::reader::labeled_list;
use crate::reference::ServiceScope;
use crate::section::open_map;

const FILES_MAX: usize = 100;

const FILES_HELP: &str = "write files = { \"shop.yaml\" = \"config.NAME\", key = \"secret.NAME\" }";
const RELOAD_HELP: &str =
    "write \"roll\", \"signal:HUP\", \"http:/path\", \"http:PORT/path\" or \"none\"";

pub(crate) fn read_files(
    scope: ServiceScope<'_>,
    node: &TomlNode,
) -> Option<BTreeMap<String, FileSource>> {
    let entries = open_map(scope.reader, node)?;
    if entries.len() > FILES_MAX {
        scope.reader.report(node, format!("at most {FILES_MAX} files, found {}", entries.len()));
        return None;
    }
    let mut files = BTreeMap::new();
    for (index, entry) in entries.iter().enumerate() {
        if let Err(message) = check_name(&entry.key, &entries[..index]) {
            scope.reader.report_at(&entry.key_span, &entry.node.path, message, None);
        }
        files.extend(read_source(scope, &entry.node).map(|source| (entry.key.clone(), source)));
    }
    (files.len() == entries.len()).then_some(files)
}

fn check_name(name: &str, earlier: &[TomlEntry]) -> Result<(), String> {
    check_file_name(name).map_err(|reason| format!("a file name {reason}"))?;
    let collides = |other: &&String| {
        !other.is_empty()
            && (Path::new(name).starts_with(other) || Path::new(other).starts_with(name))
    };
    match earlier.iter().map(|entry| &entry.key).find(collides) {
        Some(other) => Err(format!("collides with {other:?}: a file cannot also be a directory")),
        None => Ok(()),
    }
}

fn read_source(scope: ServiceScope<'_>, node: &TomlNode) -> Option<FileSource> {
    if node.is_table() {
        scope.reader.report_help(node, "a file name with a dot needs quotes", FILES_HELP);
        return None;
    }
    let text = scope.reader.string(node)?;
    let (message, help) = match scope.resolve(&text) {
        Ok(TemplateSegment::Config { name, key }) if key.is_empty() => {
            return Some(FileSource::Config(name));
        }
        Ok(TemplateSegment::Secret { name, previous }) => {
            return Some(FileSource::Secret { name, previous });
        }
        Ok(TemplateSegment::Config { name, .. }) => {
            ("a file holds a whole configuration".to_owned(), format!("write \"config.{name}\""))
        }
        Err(problem) if text.starts_with("config.") || text.starts_with("secret.") => problem,
        _ => (format!("{text:?} is not a configuration or a secret"), FILES_HELP.to_owned()),
    };
    scope.reader.report_help(node, message, help);
    None
}

pub(crate) fn read_reload(
    scope: ServiceScope<'_>,
    node: &TomlNode,
    has_files: bool,
) -> Option<Reload> {
    let (message, help) = match parse_reload(&scope.reader.string(node)?, scope.service) {
        Ok(reload) if reload != Reload::Roll && !has_files => (
            "applies only to files, and this service has none".to_owned(),
            "add files, or remove reload: a changed variable always replaces instances".to_owned(),
        ),
        Ok(reload) => return Some(reload),
        Err(problem) => problem,
    };
    scope.reader.report_help(node, message, help);
    None
}

fn parse_reload(text: &str, service: &OutlineService<'_>) -> Result<Reload, (String, String)> {
    match text.split_once(':') {
        None if text == "none" => Ok(Reload::None),
        None if text == "roll" => Ok(Reload::Roll),
        Some(("http" | "signal", _)) if service.kind == Kind::Task => Err((
            "a task cannot be notified".to_owned(),
            "write \"roll\" to run it again after a change, or \"none\"".to_owned(),
        )),
        Some(("http", target)) => parse_http(target, service),
        Some(("signal", name)) => parse_signal(name),
        _ => {
            let suggestion = did_you_mean(text, ["none", "roll", "signal:HUP"]);
            Err((format!("unknown value {text:?}{suggestion}"), RELOAD_HELP.to_owned()))
        }
    }
}

fn parse_signal(name: &str) -> Result<Reload, (String, String)> {
    if Reload::SIGNALS.contains(&name) {
        return Ok(Reload::Signal(name.to_owned()));
    }
    let upper = name.to_ascii_uppercase();
    let suggestion = did_you_mean(upper.strip_prefix("SIG").unwrap_or(&upper), Reload::SIGNALS);
    let message = format!("{name:?} is not a reload signal{suggestion}");
    Err((message, labeled_list("the signals are", Reload::SIGNALS)))
}

fn parse_http(target: &str, service: &OutlineService<'_>) -> Result<Reload, (String, String)> {
    let (name, path) = target.split_at(target.find('/').unwrap_or(0));
    if path.starts_with("//") || !is_request_path(path) {
        return Err((format!("{path:?} is not a path on the instance"), RELOAD_HELP.to_owned()));
    }
    let port = match name {
        "" => service.first_port(&[Protocol::Http]),
        name => Some(service.port(name)?),
    };
    let message = match port {
        Some(port) if port.protocol == Protocol::Http => {
            return Ok(Reload::Http { port: port.name.clone(), path: path.to_owned() });
        }
        Some(_) => format!("port {name:?} does not speak http"),
        None => "there is no http port to notify".to_owned(),
    };
    Err((message, "use a port that speaks http, or write \"signal:HUP\"".to_owned()))
}
