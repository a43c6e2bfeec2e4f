//! A merged Compose project: its files, name, profiles and variables.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use synod_yaml::YamlNode;

use crate::loader::{ComposeLoader, ProjectScope, unreadable};
use crate::node::{ComposeError, ComposeNode};
use crate::text::ComposeText;
use crate::{ComposeHost, Variables, env_file, path, units};

/// The default names of a compose file, in search order.
pub const FILE_NAMES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];

pub struct ComposeProject<'a> {
    pub(crate) host: ComposeHost<'a>,
    /// The name from `COMPOSE_PROJECT_NAME` or `name`.
    pub declared_name: Option<String>,
    /// The declared name, or else that of the project's directory.
    pub name: String,
    /// The main file and its override files.
    pub files: Vec<String>,
    /// The merged tree in long syntax, with the services of all profiles.
    pub root: ComposeNode,
    /// The variables of `.env`, overridden by the caller's.
    pub variables: Rc<Variables>,
    /// The parts of the files that were skipped.
    pub errors: Vec<ComposeError>,
    pub(crate) missing_variables: Vec<ComposeError>,
    pub(crate) unset_variables: BTreeSet<String>,
    service_variables: BTreeMap<String, Rc<Variables>>,
}

impl<'a> ComposeProject<'a> {
    /// Reads `file` with its `.env`, its override file, and the files that they name.
    ///
    /// # Errors
    /// Fails if no service could be read. Other mistakes are in [`Self::errors`].
    pub fn load(host: ComposeHost<'a>, file: &str) -> Result<Self, ComposeError> {
        let origin = ComposeNode { file: file.into(), line: 1, ..ComposeNode::default() };
        let mut loader = ComposeLoader::new(host);
        let dir = path::parent(file);
        let env_files = listed_paths(host, dir, host.environment.get("COMPOSE_ENV_FILES"), ",");
        let mut variables =
            match host.environment.get("COMPOSE_DISABLE_ENV_FILE").map(String::as_str) {
                Some("1" | "true") if env_files.is_empty() => host.environment.clone(),
                _ => loader.read_variables(&env_files, dir, host.environment, &origin),
            };
        let files = select_files(host, file, &variables);
        let dir = path::parent(&files[0]);
        let declared_name = declared_name(host, &files, &variables);
        let dir_name = path::name(&path::join(host.root, dir)).to_owned();
        let name = declared_name.clone().unwrap_or(dir_name);
        variables.insert("COMPOSE_PROJECT_NAME".to_owned(), normalize_name(&name));
        let variables = Rc::new(variables);
        let root = loader.read_project(&files, ProjectScope::new(dir, variables.clone()), &origin);
        let ComposeLoader {
            mut errors, missing_variables, unset_variables, service_variables, ..
        } = loader;
        errors.sort();
        errors.dedup();
        if root.get_entries("services").is_empty() {
            return Err(errors.pop().unwrap_or_else(|| origin.error("has no `services`")));
        }
        Ok(Self {
            host,
            declared_name,
            name,
            files,
            root,
            variables,
            errors,
            missing_variables,
            unset_variables,
            service_variables,
        })
    }

    pub fn services(&self) -> &[(String, ComposeNode)] {
        self.root.get_entries("services")
    }

    /// Splits `requested`, or else `COMPOSE_PROFILES`, at commas.
    pub fn active_profiles<'s>(&'s self, requested: Option<&'s str>) -> Vec<&'s str> {
        let list = requested.or(self.variables.get("COMPOSE_PROFILES").map(String::as_str));
        list.unwrap_or_default().split(',').map(str::trim).filter(|name| !name.is_empty()).collect()
    }

    /// Returns the variables of a service's env files.
    ///
    /// # Errors
    /// Fails if a file is malformed, or a required file is missing.
    pub fn env_file_variables(
        &self,
        service: &str,
        node: &ComposeNode,
    ) -> Result<Variables, ComposeError> {
        let outer = |name: &str| {
            let own = || node.get("environment")?.get(name)?.text();
            self.variable(service, name).or_else(own).map(str::to_owned)
        };
        let mut variables = Variables::new();
        for item in node.get_items("env_file") {
            let file = item.get_text("path").unwrap_or_default();
            match (self.host.files.text(file), item.get_text("format")) {
                (None, _) if item.get_bool("required") == Some(false) => {}
                (None, _) => return Err(item.error(unreadable(self.host, file))),
                (Some(text), None) => env_file::parse(file, &text, &outer, &mut variables)?,
                (Some(text), Some("raw")) => env_file::parse_raw(&text, &outer, &mut variables),
                (_, Some(_)) => return Err(item.error("`format` must be `raw`, or be left out")),
            }
        }
        Ok(variables)
    }

    /// Returns the value of an entry of `environment` or `build.args`, or `None` if it is unset.
    pub(crate) fn variable_value(
        &self,
        service: &str,
        name: &str,
        node: &ComposeNode,
    ) -> Option<ComposeText> {
        match node.interpolated() {
            Some(text) if node.is_plain && text.variables().next().is_none() => {
                Some(ComposeText::literal(&units::canonical_scalar(text.as_str())))
            }
            Some(text) => Some(text.clone()),
            None => self.variable(service, name).map(|value| ComposeText::variable(name, value)),
        }
    }

    pub(crate) fn variable(&self, service: &str, name: &str) -> Option<&str> {
        self.service_variables.get(service)?.get(name).map(String::as_str)
    }
}

/// Returns at least one file: those of `COMPOSE_FILE`, or else `file` and its override file.
fn select_files(host: ComposeHost, file: &str, variables: &Variables) -> Vec<String> {
    let (dir, name) = (path::parent(file), path::name(file));
    let has_default_name = FILE_NAMES.contains(&name);
    let separator = variables.get("COMPOSE_PATH_SEPARATOR").filter(|text| !text.is_empty());
    let listed = listed_paths(
        host,
        dir,
        variables.get("COMPOSE_FILE"),
        separator.map_or(":", String::as_str),
    );
    if listed.first().is_some_and(|first| has_default_name || first == file) {
        return listed;
    }
    let stems = match has_default_name {
        true => vec!["compose", "docker-compose"],
        false => vec![name.rsplit_once('.').map_or(name, |(stem, _)| stem)],
    };
    let mut overrides = stems.into_iter().flat_map(|stem| {
        ["yml", "yaml"].map(|extension| path::join(dir, &format!("{stem}.override.{extension}")))
    });
    [file.to_owned()].into_iter().chain(overrides.find(|file| host.files.exists(file))).collect()
}

fn listed_paths(
    host: ComposeHost,
    dir: &str,
    list: Option<&String>,
    separator: &str,
) -> Vec<String> {
    let paths = list.into_iter().flat_map(|list| list.split(separator));
    paths.filter(|path| !path.is_empty()).map(|path| host.resolve_path(dir, path)).collect()
}

/// Reads the name ahead of the other keys, because they may refer to it.
fn declared_name(host: ComposeHost, files: &[String], variables: &Variables) -> Option<String> {
    let in_file = |file: &String| {
        let (root, _) = YamlNode::parse_lenient(&host.files.text(file)?).ok()?;
        let name =
            ComposeText::interpolate(root.get_text("name")?, &|name| variables.get(name).cloned());
        Some(name.ok()?.as_str().to_owned())
    };
    let variable = variables.get("COMPOSE_PROJECT_NAME").cloned();
    variable.into_iter().chain(files.iter().rev().filter_map(in_file)).find(|name| !name.is_empty())
}

fn normalize_name(name: &str) -> String {
    let name = name.replace(|c: char| !c.is_ascii_alphanumeric() && !"_-".contains(c), "");
    name.trim_start_matches(['_', '-']).to_ascii_lowercase()
}
