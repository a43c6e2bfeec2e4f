//! Converts a project to the text of a manifest.
//!
//! `keys` accounts for every key. `service` writes one service, with the help of one module for
//! each group of keys.

mod environment;
mod keys;
mod lifecycle;
mod mounts;
mod network;
mod service;

use std::collections::BTreeSet;
use std::path::Path;

use synod_manifest::ManifestOptions;

use crate::name::{dns_label, unique_label};
use crate::node::{ComposeError, ComposeNode};
use crate::project::ComposeProject;
use crate::toml;
use environment::ManifestVariables;
use service::ServiceWriter;

#[derive(Clone, Copy, Debug, Default)]
pub struct ConvertOptions<'a> {
    /// The active profiles, separated by commas. Replaces `COMPOSE_PROFILES`.
    pub profiles: Option<&'a str>,
    /// Whether to write the inactive profiles too, each as a `[profile.NAME]`.
    pub keeps_inactive_profiles: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ComposeManifest {
    pub text: String,
    /// The manifest's names of the active services.
    pub services: Vec<String>,
    pub issues: Vec<ComposeIssue>,
    /// The variables whose values are in `text`, because no reference can express them.
    pub copied_variables: BTreeSet<String>,
}

/// A difference between what Synod and Compose would run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ComposeIssue {
    /// The affected service or file.
    pub subject: String,
    /// A description, including the source location.
    pub problem: String,
    pub remedy: String,
    /// Whether an active service would run wrongly, so that the manifest must not be applied.
    pub is_refusal: bool,
}

/// The services of some profiles.
struct ServiceSelection<'a> {
    project: &'a ComposeProject<'a>,
    variables: &'a ManifestVariables<'a>,
    services: Vec<&'a (String, ComposeNode)>,
}

#[derive(Default)]
struct ConvertedTables {
    /// The name and the lines of each table.
    tables: Vec<(String, String)>,
    issues: Vec<ComposeIssue>,
    copied_variables: BTreeSet<String>,
}

/// # Errors
/// Fails if the project's files have mistakes, or no service is active.
pub fn convert(
    project: &ComposeProject,
    options: ConvertOptions,
) -> Result<ComposeManifest, Vec<ComposeError>> {
    let errors: BTreeSet<_> = project.errors.iter().chain(&project.missing_variables).collect();
    if !errors.is_empty() {
        return Err(errors.into_iter().cloned().collect());
    }
    let active = project.active_profiles(options.profiles);
    let variables = ManifestVariables::new(project);
    let selection = ServiceSelection::new(project, &variables, &active);
    if selection.services.is_empty() {
        let message = "no service is active; select a profile with --profile or COMPOSE_PROFILES";
        return Err(vec![project.root.error(message)]);
    }
    let base = selection.convert();
    let mut manifest = ComposeManifest {
        text: toml::comment(&format!("Converted from {}.", project.files.join(", ")), ""),
        services: selection
            .services
            .iter()
            .map(|(name, _)| label(project, "services", name))
            .collect(),
        issues: [project_issues(&selection, &active), base.issues].concat(),
        copied_variables: base.copied_variables,
    };
    manifest.text += &format!("app = \"{}\"\n", dns_label(&project.name));
    manifest.text += &render("", &base.tables);
    for profile in profiles(project).into_iter().filter(|_| options.keeps_inactive_profiles) {
        let active = [&active[..], &[profile]].concat();
        let mut added = ServiceSelection::new(project, &variables, &active).convert();
        added.tables.retain(|table| !base.tables.contains(table));
        manifest.add_profile(profile, added);
    }
    Ok(manifest)
}

impl ComposeManifest {
    /// Adds a profile, unless that makes the manifest invalid.
    fn add_profile(&mut self, profile: &str, added: ConvertedTables) {
        if added.tables.is_empty() {
            return;
        }
        let text =
            self.text.clone() + &render(&format!("profile.{}.", dns_label(profile)), &added.tables);
        if synod_manifest::parse(&text, Path::new("/app.toml"), &ManifestOptions::default())
            .is_err()
        {
            let remedy =
                format!("`synod check --profile {profile}` on the compose file shows its problems");
            return self.issues.push(note(profile, "this profile is left out".to_owned(), &remedy));
        }
        self.text = text;
        self.copied_variables.extend(added.copied_variables);
        for issue in added.issues {
            if !self
                .issues
                .iter()
                .any(|old| (&old.subject, &old.problem) == (&issue.subject, &issue.problem))
            {
                self.issues.push(ComposeIssue { is_refusal: false, ..issue });
            }
        }
    }
}

impl<'a> ServiceSelection<'a> {
    fn new(project: &'a ComposeProject, variables: &'a ManifestVariables, active: &[&str]) -> Self {
        let is_active = |(_, node): &&(String, ComposeNode)| {
            let profiles = node.get_texts("profiles");
            let is_selected = active.iter().any(|name| *name == "*" || profiles.contains(name));
            (profiles.is_empty() || is_selected) && replicas(node) != 0
        };
        Self { project, variables, services: project.services().iter().filter(is_active).collect() }
    }

    fn convert(&self) -> ConvertedTables {
        let mut converted = ConvertedTables::default();
        for (name, node) in &self.services {
            ServiceWriter::write(self, name, node, &mut converted);
        }
        converted.tables.extend(self.variables.secret_tables());
        converted
    }
}

fn project_issues(selection: &ServiceSelection, active: &[&str]) -> Vec<ComposeIssue> {
    let (project, file) = (selection.project, &selection.project.files[0]);
    let mut issues = keys::top_level_issues(file, &project.root);
    if !project.unset_variables.is_empty() {
        let names = Vec::from_iter(project.unset_variables.iter().cloned()).join(", ");
        let problem = format!("these variables are not set, and count as empty: {names}");
        issues.push(note(file, problem, "set them in the shell or in .env"));
    }
    for name in active.iter().filter(|name| **name != "*" && !profiles(project).contains(*name)) {
        issues.push(note(file, format!("no service has the profile {name}"), "check its spelling"));
    }
    if let Some((first, second)) = network::separated_services(selection) {
        let problem =
            format!("`networks` does not keep services apart, so {first} can reach {second}");
        issues.push(note(file, problem, "an app has one network"));
    }
    issues
}

fn note(subject: &str, problem: String, remedy: &str) -> ComposeIssue {
    ComposeIssue {
        subject: subject.to_owned(),
        problem,
        remedy: remedy.to_owned(),
        is_refusal: false,
    }
}

fn render(prefix: &str, tables: &[(String, String)]) -> String {
    Vec::from_iter(tables.iter().map(|(name, lines)| format!("\n[{prefix}{name}]\n{lines}")))
        .concat()
}

/// Returns the manifest's name for an entry of a top-level `section`.
fn label(project: &ComposeProject, section: &str, name: &str) -> String {
    unique_label(name, project.root.get_entries(section).iter().map(|(name, _)| name.as_str()))
}

fn profiles<'a>(project: &'a ComposeProject) -> BTreeSet<&'a str> {
    project.services().iter().flat_map(|(_, node)| node.get_texts("profiles")).collect()
}

fn replicas(service: &ComposeNode) -> u16 {
    let count = service.get_text("deploy.replicas").or(service.get_text("scale"));
    count.and_then(|count| count.parse().ok()).unwrap_or(1)
}
