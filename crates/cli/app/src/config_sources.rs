//! Reads and validates the content of the configurations that a manifest declares.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use synod_agent::SuppliedEnvironment;
use synod_document::{CONTENT_BYTES_MAX, ConfigContent, DocumentProblem, Layer};
use synod_operation::{Failure, FailureKind};
use synod_spec::{App, ConfigSource, ConfigSpec};
use synod_term::Terminal;

use crate::source_file;

pub type ConfigContents = BTreeMap<String, ConfigContent>;

/// Returns the content of each configuration without `from`. Prints every problem before it fails.
pub fn read(app: &App, terminal: &Terminal) -> Result<ConfigContents> {
    let (mut contents, mut problems) = (ConfigContents::new(), Vec::new());
    for (name, spec) in &app.configs {
        match read_content(name, spec) {
            Ok(Some(content)) => {
                let found = content.validate().err().into_iter().flat_map(|error| error.problems);
                problems.extend(found.map(|problem| format_problem(name, spec, problem)));
                contents.insert(name.clone(), content);
            }
            Ok(None) => {}
            Err(problem) => problems.push(problem),
        }
    }
    reject(app, &problems, terminal)?;
    Ok(contents)
}

/// Fails if a service refers to a key that `contents` lacks.
///
/// For a stored app this is left to the daemon, because `synod config set` may have added the key.
pub fn check_keys(app: &App, contents: &ConfigContents, terminal: &Terminal) -> Result<()> {
    let mut problems = Vec::new();
    for (name, content) in contents {
        let document = content.parse()?;
        for service in app.services.values() {
            for (_, key) in service.config_keys().filter(|(config, _)| config == name) {
                if let Err(error) = document.lookup(key) {
                    let service = &service.name;
                    problems.push(format!("service.{service}: config.{name}: {error}"));
                }
            }
        }
    }
    reject(app, &problems, terminal)
}

fn read_content(name: &str, spec: &ConfigSpec) -> Result<Option<ConfigContent>, String> {
    let read = |key: &str, path: &Path| {
        let file = source_file::display(path);
        let bytes = source_file::read(path, CONTENT_BYTES_MAX)
            .map_err(|error| format!("config.{name}.{key}: cannot read {file}: {error}"))?;
        synod_manifest::decode_text(&bytes).map_err(|error| format!("{file}:{error}"))
    };
    let base = match &spec.source {
        ConfigSource::File(path) => read("file", path)?,
        ConfigSource::From { .. } => return Ok(None),
        ConfigSource::Value(text) => text.clone(),
    };
    let mut profiles = BTreeMap::new();
    for (profile, path) in &spec.profiles {
        profiles.insert(profile.clone(), read(&format!("profiles.{profile}"), path)?);
    }
    let schema = spec.schema.as_ref().map(|path| read("schema", path)).transpose()?;
    let (format, active) = (spec.format, spec.active.clone());
    Ok(Some(ConfigContent { format, base, profiles, active, schema }))
}

/// Formats a problem as `FILE:LINE: KEY: MESSAGE`.
fn format_problem(name: &str, spec: &ConfigSpec, problem: DocumentProblem) -> String {
    let path = match (&problem.layer, &spec.source) {
        (Layer::Base, ConfigSource::File(path)) => Some(path),
        (Layer::Base, _) => None,
        (Layer::Profile(profile), _) => spec.profiles.get(profile),
        (Layer::Schema, _) => spec.schema.as_ref(),
    };
    let Some(path) = path else { return format!("config.{name}.value: {problem}") };
    let line = problem.line.map(|line| format!(":{line}")).unwrap_or_default();
    let problem = DocumentProblem { layer: Layer::Base, line: None, ..problem };
    format!("{}{line}: {problem}", source_file::display(path))
}

fn reject(app: &App, problems: &[String], terminal: &Terminal) -> Result<()> {
    if problems.is_empty() {
        return Ok(());
    }
    problems.iter().for_each(|problem| terminal.error(problem));
    let message =
        format!("the configuration of {} is invalid; nothing was changed [SYN-0001]", app.name);
    Err(Failure::new(FailureKind::Usage, message).into())
}

/// Returns `caller_env` with each configured value as a variable `config.NAME.KEY` of every service,
/// since any service can read it. The isolation checks search these for real paths and addresses.
pub(crate) fn with_config_values(
    app: &App,
    contents: &ConfigContents,
    caller_env: &SuppliedEnvironment,
) -> Result<SuppliedEnvironment> {
    let mut values = BTreeMap::new();
    for (name, content) in contents {
        for (key, value) in ConfigContent::new(content.format, content.text()?).properties(None)? {
            let key = format!("config.{name}.{key}").trim_end_matches('.').to_owned();
            values.extend(value.as_str().map(|text| (key, text.to_owned())));
        }
    }
    let mut extended = caller_env.clone();
    for service in app.services.keys() {
        extended.env_files.entry(service.clone()).or_default().extend(values.clone());
    }
    Ok(extended)
}
