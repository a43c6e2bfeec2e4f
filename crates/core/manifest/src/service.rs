//! Reads `[service.<name>]`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use synod_spec::{Artifact, Kind, NetworkMode, Port, Protocol, Reload, Service, resolve_path};
use synod_toml::{NodeValue, TomlEntry, TomlNode};

use crate::command::{RUN_HELP, read_env, read_run, read_words};
use crate::container::read_container;
use crate::data::read_data;
use crate::defaults;
use crate::files::{read_files, read_reload};
use crate::health::read_health;
use crate::instances::{check_singleton, read_instances};
use crate::lifecycle::{read_build, read_restart, read_stop};
use crate::listing::read_listing;
use crate::name::check_name;
use crate::need::{DependencyEdge, read_needs};
use crate::outline::{Isolation, OutlineService, is_image_build};
use crate::place::read_placement;
use crate::reader::ManifestReader;
use crate::reference::ServiceScope;
use crate::resilience::{RESILIENCE_KEYS, read_resilience};
use crate::resources::read_resources;
use crate::section::{ManifestSection, SectionKeys};
use crate::task_schedule::read_task_schedule;
use crate::update::read_update;

pub(crate) const SERVICE_KEYS: SectionKeys = SectionKeys {
    supported: &[
        "aliases",
        "artifact",
        "balance",
        "breaker",
        "build",
        "cap_add",
        "cap_drop",
        "consul",
        "data",
        "deadline",
        "dir",
        "discovery_env",
        "egress",
        "entrypoint",
        "env",
        "env_file",
        "files",
        "health",
        "history",
        "hostname",
        "hosts",
        "image",
        "init",
        "instances",
        "isolate",
        "kind",
        "merge_otel_env",
        "needs",
        "network",
        "overlap",
        "place",
        "platform",
        "ports",
        "pull",
        "read_only",
        "reload",
        "resources",
        "restart",
        "retry",
        "run",
        "schedule",
        "shm_size",
        "singleton",
        "stdin",
        "stop",
        "timezone",
        "ulimits",
        "update",
        "user",
        "volumes",
        "watch",
        "workdir",
    ],
    planned: &["args", "ignore", "lost_after", "url"],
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
    let has_image = scope.service.isolation == Isolation::Image;

    let run = match section.get("run") {
        // The words may be arguments of the image's entry point.
        Some(node) if has_image => read_words(scope, node),
        None if has_image => Some(Vec::new()),
        Some(node) => read_run(scope, node),
        // This planned key replaces `run`, and has already been reported.
        None if section.contains_any(&["url"]) => None,
        None => section.require("run", RUN_HELP).and(None),
    };
    let dir = section.get("dir").map_or(Some(base.to_owned()), |node| read_dir(scope, node, base));
    let build = section.get("build").filter(|node| !is_image_build(node));
    let build = build.map(|node| read_build(reader, node));
    let container = read_container(scope, &entry.node, &section, base);
    let artifact = section.get("artifact").and_then(|node| reader.path(node, base));
    let resources = section.get("resources").and_then(|node| read_resources(reader, node));
    let place = read_placement(reader, &entry.node);
    let (instances, autoscale) = section
        .get("instances")
        .map_or((Some(defaults::INSTANCES), None), |node| read_instances(reader, node));
    let schedule = read_task_schedule(reader, &section, kind);
    let singleton = section.flag("singleton");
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
    reserved.extend(singleton.then_some("SYNOD_FENCING_TOKEN"));
    reserved.extend(schedule.is_some().then_some("SYNOD_TASK_RUN"));
    let env =
        section.get("env").map_or(Some(BTreeMap::new()), |node| read_env(scope, node, &reserved));
    let paths = |key, base| match section.get(key) {
        Some(node) => read_paths(reader, node, base),
        None => Some(Vec::new()),
    };
    let env_files = paths("env_file", base);
    let watch = paths("watch", dir.as_deref().unwrap_or(base));
    let user = section.get("user").map(|node| read_user(scope, node));
    let close_stdin =
        section.get("stdin").map_or(Some(false), |node| read_stdin(reader, node, kind));
    let merge_otel_env = section.get("merge_otel_env").and_then(|node| reader.boolean(node));
    let health = match section.get("health") {
        Some(node) => read_health(reader, node, scope.service),
        None => Some(defaults::health(scope.service)),
    };
    let restart = match section.get("restart") {
        Some(node) => read_restart(reader, node, scope.service),
        None => Some(defaults::restart(kind)),
    };
    let stop = match section.get("stop") {
        Some(node) => read_stop(reader, node),
        None => Some(defaults::stop()),
    };
    let consul = section.get("consul").and_then(|node| read_listing(reader, node));
    let resilience = read_resilience(reader, &section);
    check_resilience_applies(reader, scope.service, &entry.node);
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
        merge_otel_env: merge_otel_env.unwrap_or_default(),
        health: health?,
        restart: restart?,
        stop: stop?,
        update_order: None,
        update_parallel: None,
        rollout: None,
        autoscale,
        schedule,
        singleton,
        container,
        artifact: artifact.map(|path| Artifact { path, digest: None }),
        resources: resources.unwrap_or_default(),
        resilience,
        place,
        external: None,
        consul,
    };
    if let Some(node) = section.get("update") {
        read_update(reader, node, &mut service);
    }
    if let Some(node) = section.get("singleton").filter(|_| singleton) {
        check_singleton(reader, node, &service);
    }
    Some(service)
}

pub(crate) fn check_resilience_applies(
    reader: &ManifestReader<'_>,
    service: &OutlineService<'_>,
    node: &TomlNode,
) {
    if service.first_port(&[Protocol::Grpc, Protocol::Http]).is_none() {
        for entry in RESILIENCE_KEYS.iter().filter_map(|key| node.entry(key)) {
            let message = "applies to calls to this service, which has no http or grpc port";
            reader.report_key(entry, message);
        }
    }
}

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

fn read_user(scope: ServiceScope<'_>, node: &TomlNode) -> Option<String> {
    let reader = scope.reader;
    let user = reader.string(node)?;
    let (parts_max, help) = match scope.service.isolation {
        Isolation::Image => (2, "name a user of the image: \"postgres\" or \"1000:1000\""),
        _ => (1, "name a user on this machine: user = \"postgres\""),
    };
    if user.is_empty() || user.contains(['/', '\0', '\n']) || user.split(':').count() > parts_max {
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

fn check_fixed_port_not_shared(scope: ServiceScope<'_>, instances: Option<u32>) {
    if scope.service.network != NetworkMode::Host {
        return;
    }
    let Some(instances) = instances.filter(|instances| *instances > 1) else { return };
    for declared in &scope.service.ports {
        if let Some(number) = declared.port.number {
            let message = format!("{instances} instances cannot share port {number}");
            scope.reader.report_help(declared.node, message, "write \"auto\", or instances = 1");
        }
    }
}
