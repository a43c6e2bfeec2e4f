//! Commands, variables and env files.
//!
//! A value stays out of the manifest whenever `synod up` would arrive at Compose's value through a
//! reference or an `env_file`. Otherwise the value is copied, and its variable is reported.

use std::collections::BTreeMap;

use synod_manifest::parse_env_file;

use super::service::ServiceWriter;
use super::{ComposeIssue, note};
use crate::name::unique_label;
use crate::node::ComposeNode;
use crate::project::ComposeProject;
use crate::text::{ComposeText, TextPiece, VariableForm, is_variable_name};
use crate::toml::{self, literal};
use crate::words::WordSplitting;
use crate::{ComposeHost, Variables};

/// The variables as `synod up` reads them for a manifest.
pub(super) struct ManifestVariables<'a> {
    host: ComposeHost<'a>,
    /// The `.env` beside the manifest; `None` if it is invalid by a manifest's rules.
    dotenv: Option<Variables>,
    /// The name of the secret for each variable that a secret or config reads.
    secrets: BTreeMap<&'a str, String>,
}

impl<'a> ManifestVariables<'a> {
    pub(super) fn new(project: &'a ComposeProject) -> Self {
        let host = project.host;
        let lookup = |earlier: &Variables, name: &str| {
            host.environment.get(name).or(earlier.get(name)).cloned()
        };
        let dotenv = parse_env_file(&host.files.text(".env").unwrap_or_default(), &lookup).ok();
        let mut variables = Self { host, dotenv, secrets: BTreeMap::new() };
        let definitions =
            ["configs", "secrets"].into_iter().flat_map(|key| project.root.get_entries(key));
        let names: Vec<&str> =
            definitions.filter_map(|(_, node)| node.get_text("environment")).collect();
        for name in &names {
            let value = project.variables.get(*name).filter(|value| !value.is_empty());
            if value.is_some() && variables.get(name) == value {
                variables.secrets.insert(name, unique_label(name, names.iter().copied()));
            }
        }
        variables
    }

    pub(super) fn secret(&self, variable: &str) -> Option<String> {
        Some(format!("secret.{}", self.secrets.get(variable)?))
    }

    pub(super) fn secret_tables(&self) -> impl Iterator<Item = (String, String)> {
        let secrets = self.secrets.iter();
        secrets.map(|(variable, name)| {
            (format!("secret.{name}"), format!("env = {}\n", literal(variable)))
        })
    }

    fn get(&self, name: &str) -> Option<&String> {
        self.host.environment.get(name).or_else(|| self.dotenv.as_ref()?.get(name))
    }

    /// Returns a reference that yields the piece's value, if there is one.
    fn reference(&self, piece: &TextPiece) -> Option<String> {
        self.dotenv.as_ref()?;
        let (name, form) = piece.variable.as_ref().filter(|(name, _)| is_variable_name(name))?;
        let value = match (form, self.get(name).map(String::as_str)) {
            (VariableForm::Default(default), None | Some("")) => default,
            (VariableForm::Unset, None) => "",
            (_, value) => value?,
        };
        let reference = piece.reference().filter(|_| value == piece.value)?;
        self.secret(name).or(Some(reference))
    }

    fn read_env_files(&self, files: &[&str]) -> Option<Variables> {
        self.dotenv.as_ref()?;
        files.iter().try_fold(Variables::new(), |mut merged, file| {
            let lookup = |earlier: &Variables, name: &str| {
                earlier.get(name).or(merged.get(name)).or(self.get(name)).cloned()
            };
            let variables = parse_env_file(&self.host.files.text(file)?, &lookup).ok()?;
            merged.extend(variables);
            Some(merged)
        })
    }
}

impl ComposeProject<'_> {
    /// Returns the variables of a service's env files that a manifest's `env_file` would set to other
    /// values than Compose does.
    pub fn env_file_differences(&self, service: &str, node: &ComposeNode) -> Vec<String> {
        let actual =
            ManifestVariables::new(self).read_env_files(&self.env_files(node)).unwrap_or_default();
        let expected = self.env_file_variables(service, node).unwrap_or_default().into_iter();
        expected
            .filter(|(name, value)| actual.get(name) != Some(value))
            .map(|(name, _)| name)
            .collect()
    }

    fn env_files<'n>(&self, service: &'n ComposeNode) -> Vec<&'n str> {
        let paths = service.get_items("env_file").iter().filter_map(|item| item.get_text("path"));
        paths.filter(|file| self.host.files.exists(file)).collect()
    }
}

impl ServiceWriter<'_> {
    pub(super) fn write_command(&mut self, from: &str, to: &str) {
        let Some(node) = self.node.get(from) else { return };
        let has_only_text = node.items().iter().all(|item| item.text().is_some());
        let Some(command) = node.words(WordSplitting::Exact).filter(|_| has_only_text) else {
            return self.refuse(
                node,
                &format!("`{from}` is not valid"),
                "write a list of strings, or close the quote",
            );
        };
        if command.is_truncated {
            let problem = format!("`{from}` ends at its first shell operator, as in Compose");
            self.list(node, &problem, "use `sh -c '...'` to run all of it");
        }
        command.evaluated.iter().for_each(|name| self.record_variable(name));
        // `[""]` disables an image's entry point.
        let is_empty = command.words.iter().all(|word| word.as_str().is_empty());
        let words =
            toml::list(command.words.iter().filter(|_| !is_empty).map(|word| self.template(word)));
        self.set(to, words.or((from == "entrypoint").then(|| "[]".to_owned())));
    }

    pub(super) fn write_environment(&mut self) {
        self.set("discovery_env", "false".to_owned());
        match self.project.env_file_variables(self.name, self.node) {
            Ok(variables) => self.write_env_files(variables),
            Err(error) => {
                let problem =
                    format!("its `env_file` cannot be read ({}:{})", error.file, error.line);
                self.add_issue(ComposeIssue {
                    is_refusal: true,
                    ..note(self.name, problem, &error.message)
                });
            }
        }
        self.write_variables("environment", "env");
    }

    pub(super) fn write_variables(&mut self, from: &str, to: &str) {
        let mut unset = Vec::new();
        for (name, node) in self.node.get_entries(from) {
            match self.project.variable_value(self.name, name, node) {
                _ if node.text().is_none() && !node.items().is_empty() => {
                    self.refuse(
                        node,
                        &format!("`{from}.{name}` is not a string"),
                        "put it in quotes",
                    );
                }
                Some(value) => {
                    let value = self.template(&value);
                    self.set(&format!("{to}.{}", toml::key(name)), value);
                }
                None => unset.push(name.as_str()),
            }
        }
        if !unset.is_empty() {
            self.comment(&format!(
                "Left out of `{to}`, since they had no value: {}.",
                unset.join(", ")
            ));
        }
    }

    /// Records the variables in a value that the manifest holds as plain text.
    pub(super) fn record_copy(&mut self, node: &ComposeNode) {
        let texts = node.scalars().into_iter().filter_map(ComposeNode::interpolated);
        texts.flat_map(ComposeText::variables).for_each(|(name, _)| self.record_variable(name));
    }

    fn record_variable(&mut self, name: &str) {
        let is_set = self.project.variable(self.name, name).is_some_and(|value| !value.is_empty());
        if is_set && name != "COMPOSE_PROJECT_NAME" {
            self.output.copied_variables.insert(name.to_owned());
        }
    }

    /// Names the env files, and overrides the variables that they would set to other values.
    fn write_env_files(&mut self, mut expected: Variables) {
        let variables = self.selection.variables;
        let files = self.project.env_files(self.node);
        let mut actual = variables.read_env_files(&files);
        for (name, node) in self.node.get_entries("environment") {
            expected.remove(name);
            if let Some(actual) = &mut actual
                && self.project.variable_value(self.name, name, node).is_some()
            {
                actual.remove(name);
            }
        }
        // A manifest cannot unset a variable of a file.
        let actual = actual.filter(|actual| actual.keys().all(|name| expected.contains_key(name)));
        if actual.is_some() {
            self.set("env_file", toml::list(files.into_iter().map(literal)));
        }
        for (name, value) in &expected {
            let is_withheld =
                name == "PORT" || name.starts_with("PORT_") || variables.secret(name).is_some();
            if is_withheld || actual.as_ref().and_then(|actual| actual.get(name)) != Some(value) {
                let template = self.template(&ComposeText::variable(name, value));
                if template == literal(value) {
                    self.output.copied_variables.insert(name.clone());
                }
                self.set(&format!("env.{}", toml::key(name)), template);
            }
        }
    }

    fn template(&mut self, text: &ComposeText) -> String {
        toml::string(&text.template(|piece| {
            let reference = self.selection.variables.reference(piece);
            if reference.is_none() {
                self.record_variable(&piece.variable.as_ref()?.0);
            }
            reference
        }))
    }
}
