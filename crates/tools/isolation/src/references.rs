//! Finds settings that name a real `data` directory by its path, and so bypass the copy.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Result;
use synod_agent::SuppliedEnvironment;
use synod_operation::{Failure, FailureKind};
use synod_spec::{App, Service, Template, TemplateSegment};

use crate::{is_allowed, resolve};

/// Fails if `run`, `env` or `env_file` of any service names one of the resolved `directories`.
pub fn check_references(
    app: &App,
    caller_env: &SuppliedEnvironment,
    directories: &BTreeSet<PathBuf>,
    allow_list: &[String],
) -> Result<()> {
    // The paths of an image are not the host's.
    for service in app.services.values().filter(|service| service.image().is_none()) {
        let service_dirs: Vec<PathBuf> = service.directories().map(|dir| resolve(&dir)).collect();
        let protected_dirs: Vec<&PathBuf> =
            directories.iter().filter(|dir| dir.exists() || service_dirs.contains(dir)).collect();
        for (setting, text) in settings(service, caller_env) {
            for word in path_candidates(&text) {
                let path = resolve(&service.dir.join(word));
                let Some(directory) = protected_dirs.iter().find(|dir| path.starts_with(dir))
                else {
                    continue;
                };
                if allow_list.contains(&setting) || is_allowed(&path, allow_list) {
                    continue;
                }
                let message = format!(
                    "service.{}: {setting} names the real data directory {}, so the service would \
                     bypass the copy; nothing was started. Use $SYNOD_DATA instead, or pass --allow \
                     {setting} if the value is not a path",
                    service.name,
                    directory.display()
                );
                // Only a service's own path in the manifest itself is a usage error.
                let is_in_manifest =
                    setting.ends_with(".run") || service.env.contains_key(&setting);
                let kind = if is_in_manifest && service_dirs.contains(directory) {
                    FailureKind::Usage
                } else {
                    FailureKind::Denied
                };
                return Err(Failure::new(kind, message).into());
            }
        }
    }
    Ok(())
}

/// Returns the service's arguments and variables, each with the name that `--allow` takes for it.
fn settings(service: &Service, caller_env: &SuppliedEnvironment) -> Vec<(String, String)> {
    let expand = |segment: &TemplateSegment| match segment {
        TemplateSegment::Env { name, default } => {
            let value = caller_env.environment.get(name).or_else(|| caller_env.dotenv.get(name));
            let value = value.filter(|value| !value.is_empty());
            value.or(default.as_ref()).cloned().unwrap_or_default()
        }
        TemplateSegment::InstanceSlot => "0".to_owned(),
        other => other.to_string(),
    };
    let text = |template: &Template| template.segments.iter().map(expand).collect::<String>();
    let mut variables = caller_env.env_files.get(&service.name).cloned().unwrap_or_default();
    variables.extend(service.env.iter().map(|(name, value)| (name.clone(), text(value))));
    // A program without a slash is found in PATH: `postgres` is not the directory of that name.
    let arguments = service.run.iter().map(text).enumerate();
    let arguments = arguments.filter(|(index, word)| *index > 0 || word.contains('/'));
    arguments.map(|(_, word)| (format!("{}.run", service.name), word)).chain(variables).collect()
}

/// Returns the parts of `text` that could be paths. In `sqlite:///data/x`, the path may be
/// relative.
fn path_candidates(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c.is_whitespace() || "\"'=:,;<>?".contains(c))
        .flat_map(|word| [Some(word), word.strip_prefix("///")])
        .flatten()
        .filter(|word| !word.is_empty())
}
