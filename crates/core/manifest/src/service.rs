//! Reads `[service.<name>]`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use synod_shell::{SplitWordsError, is_assignment, split_words};
use synod_spec::{
    Kind, Port, Protocol, Reload, Resources, Service, Template, TemplateSegment, resolve_path,
};
use synod_toml::{NodeValue, TomlEntry, TomlNode};

use crate::data::read_data;
use crate::defaults;
use crate::files::{read_files, read_reload};
use crate::health::read_health;
use crate::lifecycle::{read_build, read_restart, read_stop};
use crate::name::check_name;
use crate::need::{DependencyEdge, read_needs};
use crate::reader::ManifestReader;
use crate::reference::ServiceScope;
use crate::resilience::{RESILIENCE_KEYS, read_resilience};
use crate::section::{ManifestSection, SectionKeys, open_map};
use crate::update::read_update;
use crate::vars::read_scalar;

pub(crate) const SERVICE_KEYS: SectionKeys = SectionKeys {
    supported: &[
        "balance",
        "breaker",
        "build",
        "data",
        "deadline",
        "dir",
        "env",
        "env_file",
        "files",
        "health",
        "instances",
        "kind",
        "needs",
        "ports",
        "reload",
        "restart",
        "retry",
        "run",
        "stdin",
        "stop",
        "update",
        "user",
        "watch",
    ],
    planned: &[
        "args",
        "ignore",
        "image",
        "isolate",
        "lost_after",
        "mesh",
        "overlap",
        "place",
        "pull",
        "resources",
        "schedule",
        "singleton",
        "timezone",
        "url",
        "volumes",
    ],
};

/// Variables that Synod sets for every instance.
const RESERVED_ENV: [&str; 4] = ["SYNOD_APP", "SYNOD_INSTANCE", "SYNOD_SERVICE", "SYNOD_SLOT"];

/// Reads a service and appends its dependencies to `edges`. `base` is the manifest's directory.
pub(crate) fn read_service<'a>(
    scope: ServiceScope<'a>,
    entry: &'a TomlEntry,
    base: &Path,
    edges: &mut Vec<DependencyEdge<'a>>,
) -> Option<Service> {
    let reader = scope.reader;
    let name_is_valid = check_name(reader, entry, "service");
    let section = ManifestSection::open(reader, &entry.node, &SERVICE_KEYS)?;
    let kind = scope.service.kind;

    let run = match section.get("run") {
        Some(node) => read_run(scope, node),
        // These planned keys replace `run`, and have already been reported.
        None if section.contains_any(&["image", "url"]) => None,
        None => section.require("run", RUN_HELP).and(None),
    };
    let dir = section.get("dir").map_or(Some(base.to_owned()), |node| read_dir(scope, node, base));
    let build = section.get("build").map(|node| read_build(reader, node));
    let instances = section
        .get("instances")
        .map_or(Some(defaults::INSTANCES), |node| read_instances(scope, node));
    if let (Kind::Task, Some(node)) = (kind, section.get("ports")) {
        let help = "remove ports, or make it a service";
        reader.report_help(node, "a task takes no requests, so it has no ports", help);
    }
    check_fixed_port_not_shared(scope, instances);
    let needs =
        section.get("needs").map_or(Some(Vec::new()), |node| read_needs(scope, node, edges));
    let data = match section.get("data") {
        Some(node) => read_data(scope, node, base, instances.unwrap_or_default()).map(Some),
        None => Some(None),
    };
    let files = section.get("files").map_or(Some(BTreeMap::new()), |node| read_files(scope, node));
    let has_files = files.as_ref().is_none_or(|files| !files.is_empty());
    let reload = section
        .get("reload")
        .map_or(Some(Reload::Roll), |node| read_reload(scope, node, has_files));
    let mut reserved = RESERVED_ENV.to_vec();
    reserved.extend(section.get("data").map(|_| "SYNOD_DATA"));
    reserved.extend(has_files.then_some("SYNOD_FILES"));
    let env =
        section.get("env").map_or(Some(BTreeMap::new()), |node| read_env(scope, node, &reserved));
    let paths = |key, base| match section.get(key) {
        Some(node) => read_paths(reader, node, base),
        None => Some(Vec::new()),
    };
    let env_files = paths("env_file", base);
    let watch = paths("watch", dir.as_deref().unwrap_or(base));
    let user = section.get("user").map(|node| read_user(reader, node));
    let close_stdin =
        section.get("stdin").map_or(Some(false), |node| read_stdin(reader, node, kind));
    let health = match section.get("health") {
        Some(node) => read_health(reader, node, scope.service),
        None => Some(defaults::health(scope.service)),
    };
    let restart = match section.get("restart") {
        Some(node) => read_restart(reader, node, kind),
        None => Some(defaults::restart(kind)),
    };
    let stop = match section.get("stop") {
        Some(node) => read_stop(reader, node),
        None => Some(defaults::stop()),
    };
    let resilience = read_resilience(reader, &section);
    check_resilience_applies(scope, &entry.node);
    let ports: Vec<Port> =
        scope.service.ports.iter().map(|declared| declared.port.clone()).collect();
    name_is_valid.then_some(())?;
    let mut service = Service {
        name: entry.key.clone(),
        kind,
        run: run?,
        dir: dir?,
        data: data?,
        build: build.map_or(Some(None), |build| build.map(Some))?,
        instances: instances?,
        ports,
        needs: needs?,
        env: env?,
        env_files: env_files?,
        files: files?,
        reload: reload?,
        user: user.map_or(Some(None), |user| user.map(Some))?,
        watch: watch?,
        close_stdin: close_stdin?,
        health: health?,
        restart: restart?,
        stop: stop?,
        update_order: None,
        container: None,
        artifact: None,
        resources: Resources::default(),
        resilience,
    };
    if let Some(node) = section.get("update") {
        service.update_order = read_update(scope, node, &service)?;
    }
    Some(service)
}

fn check_resilience_applies(scope: ServiceScope<'_>, node: &TomlNode) {
    if scope.service.first_port(&[Protocol::Grpc, Protocol::Http]).is_none() {
        for entry in RESILIENCE_KEYS.iter().filter_map(|key| node.entry(key)) {
            let message = "applies to calls to this service, which has no http or grpc port";
            scope.reader.report_key(entry, message);
        }
    }
}

const RUN_HELP: &str =
    "the program and its arguments: run = \"./server --fast\" or run = [\"./server\", \"--fast\"]";

fn read_run(scope: ServiceScope<'_>, node: &TomlNode) -> Option<Vec<Template>> {
    let reader = scope.reader;
    let words: Option<Vec<Template>> = match &node.value {
        NodeValue::Array(nodes) => {
            let read = |node: &TomlNode| match &node.value {
                NodeValue::String(text) => scope.template(node, text),
                _ => reader.string(node).map(|text| Template::literal(&text)),
            };
            let words: Vec<_> = nodes.iter().map(read).collect();
            words.into_iter().collect()
        }
        NodeValue::String(text) => match split_words(text) {
            Ok(words) => words.iter().map(|word| scope.template(node, word)).collect(),
            Err(error) => {
                let help = match error {
                    SplitWordsError::Operator(_) => SHELL_HELP,
                    SplitWordsError::OpenQuote(_) | SplitWordsError::TrailingBackslash => RUN_HELP,
                };
                reader.report_help(node, error.to_string(), help);
                None
            }
        },
        _ => {
            let message = format!("must be a string or a list, found {}", node.kind());
            reader.report_help(node, message, RUN_HELP);
            None
        }
    };
    let words = words?;
    let mut segments = words.iter().flat_map(|word| &word.segments);
    if let Some(secret) = segments.find(|part| matches!(part, TemplateSegment::Secret { .. })) {
        let message = format!("{secret} cannot be an argument, which every user can see");
        reader.report_help(node, message, "pass the secret in env or files");
        return None;
    }
    if let Some(name) = variable_before_program(&words) {
        let message = format!("{name}=... is not a program: variable assignments need a shell");
        reader.report_help(node, message, format!("move it to env: env = {{ {name} = \"...\" }}"));
        return None;
    }
    if words.first().is_none_or(|program| program.segments.is_empty()) {
        reader.report_help(node, "the program is empty", RUN_HELP);
        return None;
    }
    Some(words)
}

const SHELL_HELP: &str =
    "for a shell write run = [\"sh\", \"-c\", \"...\"]; quote the word to pass it literally";

fn read_dir(scope: ServiceScope<'_>, node: &TomlNode, base: &Path) -> Option<PathBuf> {
    let dir = scope.reader.string(node)?;
    if dir.is_empty() {
        scope.reader.report_help(node, "is empty", "\".\" is the directory of the manifest");
        return None;
    }
    Some(resolve_path(base, &dir))
}

/// Reads a path or a list of paths, and resolves them against `base`.
fn read_paths(reader: &ManifestReader<'_>, node: &TomlNode, base: &Path) -> Option<Vec<PathBuf>> {
    let nodes = match &node.value {
        NodeValue::Array(nodes) => nodes.as_slice(),
        NodeValue::String(_) => std::slice::from_ref(node),
        _ => {
            reader
                .report(node, format!("must be a path or a list of paths, found {}", node.kind()));
            return None;
        }
    };
    let paths: Vec<_> = nodes.iter().map(|node| reader.path(node, base)).collect();
    paths.into_iter().collect()
}

fn read_user(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<String> {
    let user = reader.string(node)?;
    if user.is_empty() || user.contains([':', '/', '\0', '\n']) {
        let help = "name a user on this machine: user = \"postgres\"";
        reader.report_help(node, format!("{user:?} is not a valid user name"), help);
        return None;
    }
    Some(user)
}

/// Returns the value of [`Service::close_stdin`].
fn read_stdin(reader: &ManifestReader<'_>, node: &TomlNode, kind: Kind) -> Option<bool> {
    let (message, help) = match (reader.string(node)?.as_str(), kind) {
        ("closed", _) => return Some(kind == Kind::Service),
        ("open", Kind::Service) => return Some(false),
        ("open", Kind::Task) => {
            ("the standard input of a task is always closed".to_owned(), "remove stdin")
        }
        (other, _) => (format!("unknown value {other:?}"), "write \"open\" or \"closed\""),
    };
    reader.report_help(node, message, help);
    None
}

fn read_instances(scope: ServiceScope<'_>, node: &TomlNode) -> Option<u32> {
    if let NodeValue::Table(_) = node.value {
        let help = "write a number: instances = 2";
        scope.reader.report_help(node, "a range of instances: not supported yet", help);
        return None;
    }
    scope.reader.integer(node, defaults::INSTANCES_RANGE)
}

fn check_fixed_port_not_shared(scope: ServiceScope<'_>, instances: Option<u32>) {
    let Some(instances) = instances.filter(|instances| *instances > 1) else { return };
    for declared in &scope.service.ports {
        if let Some(number) = declared.port.number {
            let message = format!("{instances} instances cannot share port {number}");
            scope.reader.report_help(declared.node, message, "write \"auto\", or instances = 1");
        }
    }
}

fn read_env(
    scope: ServiceScope<'_>,
    node: &TomlNode,
    reserved: &[&str],
) -> Option<BTreeMap<String, Template>> {
    let mut env = Some(BTreeMap::new());
    for entry in open_map(scope.reader, node)? {
        let valid = check_env_name(scope, entry, reserved);
        let value = match &entry.node.value {
            NodeValue::String(text) => scope.template(&entry.node, text),
            _ => read_scalar(scope.reader, &entry.node).map(|text| Template::literal(&text)),
        };
        match (&mut env, value) {
            (Some(env), Some(value)) if valid => {
                env.insert(entry.key.clone(), value);
            }
            _ => env = None,
        }
    }
    env
}

fn check_env_name(scope: ServiceScope<'_>, entry: &TomlEntry, reserved: &[&str]) -> bool {
    let key = entry.key.as_str();
    let message = if key.is_empty() || key.contains(['=', '\0']) {
        format!("{key:?} is not a valid variable name")
    } else if reserved.contains(&key) {
        "is set by Synod for every instance".to_owned()
    } else {
        return true;
    };
    scope.reader.report_at(&entry.key_span, &entry.node.path, message, None);
    false
}

/// Returns `NAME` if the command has the shell-only form `NAME=value program`.
fn variable_before_program(words: &[Template]) -> Option<&str> {
    let Some(TemplateSegment::Literal(first)) = words.first()?.segments.first() else {
        return None;
    };
    let (name, _) = first.split_once('=')?;
    (words.len() > 1 && is_assignment(first)).then_some(name)
}
