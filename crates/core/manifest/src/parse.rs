//! The parser's entry point: applies profiles and reads the top-level tables.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;

use synod_spec::{App, SecretSource};
use synod_text::did_you_mean;
use synod_toml::{NodeValue, TomlEntry, TomlNode, TomlProblem};

use crate::ManifestOptions;
use crate::config::{CONFIG_SOURCES, ConfigScope};
use crate::container::check_exclusive_volumes;
use crate::data::check_data_dirs_disjoint;
use crate::external::{read_external, remove_replaced_services};
use crate::instances::check_autoscaling;
use crate::mesh::{read_mesh, read_mode};
use crate::name::read_app_name;
use crate::need::check_cycles;
use crate::outline::{ManifestOutline, check_fixed_ports, check_published_ports};
use crate::policy::{check_shared_policy, remove_replaced_jwt_keys};
use crate::reader::{ManifestReader, PROBLEMS_MAX, labeled_list, sort_and_dedup};
use crate::reference::ServiceScope;
use crate::retention::read_retention;
use crate::route::{ACTION_KEYS, check_conflicts, read_route};
use crate::saga::{check_nested, read_saga};
use crate::schedule::read_schedule;
use crate::secret::{SECRET_SOURCES, read_secret};
use crate::section::{ManifestSection, SectionKeys, open_map, remove_alternatives};
use crate::service::read_service;
use crate::subscription::read_subscription;
use crate::syntax::SyntaxError;
use crate::task_schedule::check_scheduled_tasks;
use crate::vars::read_vars;

pub(crate) const APP_KEYS: SectionKeys = SectionKeys {
    supported: &[
        "allow",
        "app",
        "config",
        "events",
        "external",
        "mesh",
        "policy",
        "profile",
        "route",
        "saga",
        "schedule",
        "secret",
        "service",
        "subscription",
        "vars",
    ],
    planned: &["include", "namespace"],
};
pub(crate) const PROFILE_KEYS: SectionKeys = SectionKeys {
    supported: &[
        "allow",
        "config",
        "events",
        "external",
        "mesh",
        "policy",
        "route",
        "saga",
        "schedule",
        "secret",
        "service",
        "subscription",
        "vars",
    ],
    planned: &[],
};

/// The maximum size of a manifest in bytes.
const TEXT_LEN_MAX: usize = 1 << 20;
/// Every profile is checked each time, so their number is bounded.
const PROFILES_MAX: usize = 32;

/// Parses and validates a manifest.
///
/// `path` is the manifest's absolute path. Directories are resolved lexically against its parent,
/// so the caller must check that directories and programs exist.
///
/// # Errors
///
/// Fails with up to 100 problems, in source order. Unselected profiles are validated too, but only
/// problems in their own lines are reported.
pub fn parse(text: &str, path: &Path, options: &ManifestOptions) -> Result<App, Vec<TomlProblem>> {
    let file = path.file_name().unwrap_or(path.as_os_str()).to_string_lossy();
    let reader = ManifestReader::new(&file, text);
    let root = match read_document(text, path) {
        Ok(root) => root,
        Err(error) => {
            reader.report_at(&error.span, "", error.message, error.help);
            return Err(reader.into_problems());
        }
    };
    let profiles = check_profiles(&reader, &root, options.profile.as_deref());
    let mut problems = reader.into_problems();

    let mut selected_app = None;
    for name in profiles.iter().map(|name| Some(*name)).chain([None]) {
        let is_selected = name == options.profile.as_deref();
        if name.is_none() && !is_selected {
            continue;
        }
        let result = read_app(&file, text, path, &with_profile(&root, name), options);
        if is_selected {
            selected_app =
                result.map_err(|profile_problems| problems.extend(profile_problems)).ok();
        } else if let Err(profile_problems) = result {
            let spans = profile_spans(&root, name);
            problems.extend(
                profile_problems.into_iter().filter(|problem| is_within(&problem.span, &spans)),
            );
        }
    }
    sort_and_dedup(&mut problems);
    problems.truncate(PROBLEMS_MAX);
    match selected_app {
        Some(app) if problems.is_empty() => Ok(app),
        _ => Err(problems),
    }
}

/// Returns the names of a manifest's profiles, or nothing if `text` is not valid TOML.
#[must_use]
pub fn profiles(text: &str) -> Vec<String> {
    let Ok(root) = TomlNode::parse(text) else { return Vec::new() };
    profile_names(&root).map(str::to_owned).collect()
}

/// Returns the names in `[profile]`, and then those that only configurations have a layer for.
fn profile_names(root: &TomlNode) -> impl Iterator<Item = &str> {
    let configs = root.get("config").map(TomlNode::entries).unwrap_or_default();
    let layers = configs.iter().filter_map(|config| config.node.get("profiles"));
    let entries = root.get("profile").into_iter().chain(layers).flat_map(TomlNode::entries);
    let mut seen = BTreeSet::new();
    entries.map(|entry| entry.key.as_str()).filter(move |name| seen.insert(*name))
}

fn read_document(text: &str, path: &Path) -> Result<TomlNode, SyntaxError> {
    let file_error = |message| SyntaxError { span: 0..0, message, help: None };
    if path.to_str().is_none() {
        return Err(file_error(format!("the manifest's path {path:?} is not UTF-8")));
    }
    if !path.is_absolute() || path.file_name().is_none() {
        return Err(file_error(format!(
            "the manifest's path {path:?} is not an absolute file path"
        )));
    }
    if text.len() > TEXT_LEN_MAX {
        let message = format!("a manifest has at most {TEXT_LEN_MAX} bytes, found {}", text.len());
        return Err(file_error(message));
    }
    TomlNode::parse(text).map_err(|error| {
        let end = text.trim_end().len();
        let span = error.span().unwrap_or(end..end);
        SyntaxError::new(text, span, &error.message().trim().replace('\n', ", "))
    })
}

/// Validates the profile tables, and returns the names of the profiles that can be applied.
fn check_profiles<'n>(
    reader: &ManifestReader<'_>,
    root: &'n TomlNode,
    selected_profile: Option<&str>,
) -> Vec<&'n str> {
    let entries = root.get("profile").and_then(|node| open_map(reader, node)).unwrap_or_default();
    let names = || profile_names(root);
    if entries.len() > PROFILES_MAX {
        let message = format!("at most {PROFILES_MAX} profiles, found {}", entries.len());
        reader.report_at(&entries[PROFILES_MAX].key_span, "profile", message, None);
        return Vec::new();
    }
    if let Some(selected_profile) = selected_profile
        && !names().any(|name| name == selected_profile)
    {
        let message = format!(
            "there is no profile {selected_profile:?}{}",
            did_you_mean(selected_profile, names())
        );
        let help = Some(labeled_list("the profiles are", names()));
        reader.report_at(&(0..0), "profile", message, help);
    }
    let usable =
        |entry: &&TomlEntry| ManifestSection::open(reader, &entry.node, &PROFILE_KEYS).is_some();
    let without_table = names().skip(entries.len()).find(|name| selected_profile == Some(*name));
    entries.iter().filter(usable).map(|entry| entry.key.as_str()).chain(without_table).collect()
}

/// Returns the manifest with the named profile merged in.
fn with_profile(root: &TomlNode, name: Option<&str>) -> TomlNode {
    let mut merged = root.clone();
    if let Some(mut profile) = name.and_then(|name| root.get("profile")?.get(name)).cloned() {
        // Unsupported keys have been reported; merging them would cause follow-up errors.
        if let NodeValue::Table(entries) = &mut profile.value {
            entries.retain(|entry| PROFILE_KEYS.supported.contains(&entry.key.as_str()));
        }
        remove_replaced_sources(&mut merged, &profile);
        remove_replaced_route_keys(&mut merged, &profile);
        remove_replaced_services(entries_mut(&mut merged), &profile);
        merged.merge(&profile);
    }
    merged
}

/// Removes the source of each configuration and secret for which `profile` sets another kind.
fn remove_replaced_sources(root: &mut TomlNode, profile: &TomlNode) {
    for table in entries_mut(root) {
        let sources = match table.key.as_str() {
            "config" => CONFIG_SOURCES,
            "secret" => SECRET_SOURCES,
            _ => continue,
        };
        for entry in entries_mut(&mut table.node) {
            if let Some(overlay) = profile.get(&table.key).and_then(|table| table.get(&entry.key))
                && let Some(source) = sources.into_iter().find(|key| overlay.get(key).is_some())
                && let NodeValue::Table(fields) = &mut entry.node.value
            {
                // `from` excludes every other key.
                let is_compatible = |key: &str| source != "from" && !sources.contains(&key);
                fields.retain(|field| field.key == source || is_compatible(&field.key));
            }
        }
    }
}

/// Removes each action and each source of JWT keys for which `profile` sets another kind.
fn remove_replaced_route_keys(root: &mut TomlNode, profile: &TomlNode) {
    for table in
        entries_mut(root).iter_mut().filter(|table| matches!(&*table.key, "policy" | "route"))
    {
        for entry in entries_mut(&mut table.node) {
            if let Some(overlay) = profile.get(&table.key).and_then(|table| table.get(&entry.key)) {
                remove_alternatives(&mut entry.node, overlay, &[], &ACTION_KEYS);
                remove_replaced_jwt_keys(&mut entry.node, overlay);
            }
        }
    }
}

fn entries_mut(node: &mut TomlNode) -> &mut [TomlEntry] {
    match &mut node.value {
        NodeValue::Table(entries) => entries,
        _ => &mut [],
    }
}

fn profile_spans(root: &TomlNode, name: Option<&str>) -> Vec<Range<usize>> {
    let mut spans = Vec::new();
    if let Some(profile) = name.and_then(|name| root.get("profile")?.get(name)) {
        profile.collect_spans(&mut spans);
    }
    spans
}

fn is_within(span: &Range<usize>, outer: &[Range<usize>]) -> bool {
    outer.iter().any(|outer| outer.start <= span.start && span.end <= outer.end)
}

fn read_app(
    file: &str,
    text: &str,
    path: &Path,
    root: &TomlNode,
    options: &ManifestOptions,
) -> Result<App, Vec<TomlProblem>> {
    let mut reader = ManifestReader::new(file, text);
    let vars = read_vars(&reader, root.get("vars"), &options.vars);
    reader.set_vars(vars);
    if let Some(dir) = &options.daemon_dir {
        reader.set_daemon_dir(dir);
    }
    let app = read_top_level_tables(&reader, path, root, options.profile.as_deref());
    match app {
        Some(app) if !reader.has_problems() => Ok(app),
        _ => Err(reader.into_problems()),
    }
}

fn read_top_level_tables(
    reader: &ManifestReader<'_>,
    path: &Path,
    root: &TomlNode,
    profile: Option<&str>,
) -> Option<App> {
    let section = ManifestSection::open(reader, root, &APP_KEYS)?;
    let name = section.require("app", "name the app in the first line: app = \"shop\"");
    let name = name.and_then(|node| read_app_name(reader, node));
    if section.get("external").is_none() {
        section.require("service", "an app has at least one service: [service.api]");
    }
    let entries =
        |key| section.get(key).and_then(|node| open_map(reader, node)).unwrap_or_default();
    let service_entries = entries("service");
    let (route_entries, saga_entries) = (entries("route"), entries("saga"));

    let mode = section.get("mesh").and_then(|node| read_mode(reader, node));
    let mut outline =
        ManifestOutline::read(reader, service_entries, route_entries, saga_entries, mode.is_some());
    let base = path.parent().unwrap_or(path);
    let config_scope = ConfigScope { reader, app: name.as_deref(), base, profile };
    let mut configs = BTreeMap::new();
    for entry in entries("config") {
        outline.configs.insert(&entry.key);
        configs.extend(config_scope.read(entry).map(|config| (entry.key.clone(), config)));
    }
    for entry in entries("secret") {
        // Declare an invalid secret anyway, so that its uses cause no further errors.
        let source = read_secret(reader, entry, base).unwrap_or(SecretSource::Command);
        outline.secrets.insert(entry.key.clone(), source);
    }
    for entry in entries("policy") {
        outline.policies.insert(&entry.key, check_shared_policy(reader, entry));
    }
    let mut edges = Vec::new();
    let mut services = BTreeMap::new();
    for entry in entries("external") {
        let service = read_external(reader, &mut outline, entry, base);
        services.extend(service.map(|service| (entry.key.clone(), service)));
    }
    for entry in service_entries {
        let scope = ServiceScope {
            reader,
            outline: &outline,
            service: &outline.services[entry.key.as_str()],
        };
        if let Some(service) = read_service(scope, entry, base, &mut edges) {
            services.insert(service.name.clone(), service);
        }
    }
    check_cycles(reader, &edges);
    check_fixed_ports(reader, &outline);
    check_published_ports(reader, &outline);
    check_exclusive_volumes(reader, service_entries, &services);
    check_data_dirs_disjoint(reader, service_entries, &services);
    check_scheduled_tasks(reader, service_entries, &services, &edges);

    let routes: Vec<_> = route_entries
        .iter()
        .filter_map(|entry| Some((entry, read_route(reader, &outline, entry, name.as_deref())?)))
        .collect();
    check_conflicts(reader, &routes);
    let routes = by_name(routes.into_iter().map(|(_, route)| route), |route| &route.name);
    let subscriptions = entries("subscription")
        .iter()
        .filter_map(|entry| read_subscription(reader, &outline, entry));
    let subscriptions = by_name(subscriptions, |subscription| &subscription.name);
    check_autoscaling(reader, service_entries, &services, &subscriptions);
    let sagas = saga_entries.iter().filter_map(|entry| read_saga(reader, &outline, entry));
    let sagas = by_name(sagas, |saga| &saga.name);
    check_nested(reader, saga_entries, &sagas);
    let schedules = entries("schedule").iter().filter_map(|entry| read_schedule(reader, entry));
    let schedules = by_name(schedules, |schedule| &schedule.name);
    let retention = read_retention(reader, section.get("events"));
    let mesh = read_mesh(reader, &outline, root, mode);
    let (name, path, retention) = (name?, path.to_owned(), retention?);
    Some(App {
        name,
        path,
        services,
        routes,
        subscriptions,
        sagas,
        schedules,
        retention,
        configs,
        secrets: outline.secrets,
        mesh,
    })
}

fn by_name<T>(items: impl Iterator<Item = T>, name: fn(&T) -> &str) -> BTreeMap<String, T> {
    // Use `extend` to keep the binary small: `collect` would instantiate a sort for each item type.
    let mut map = BTreeMap::new();
    map.extend(items.map(|item| (name(&item).to_owned(), item)));
    map
}
