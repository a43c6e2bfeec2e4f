//! Reads compose files, and follows their `include` and `extends`.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use synod_text::ConfusableChar;
use synod_yaml::{YamlNode, YamlValue};

use crate::long_syntax::{SyntaxExpander, is_remote, long_form};
use crate::merge::{apply_tags, merge};
use crate::node::{ComposeError, ComposeNode, MergeTag, NodeValue};
use crate::text::{ComposeText, VariableForm};
use crate::{ComposeHost, Variables, env_file, path};

const EXTENDS_DEPTH_MAX: usize = 32;
const INCLUDE_DEPTH_MAX: usize = 16;
/// Bounds the work, because files that include each other several times multiply it.
const INCLUDE_COUNT_MAX: usize = 1000;

/// Skips what it cannot read, and collects the errors.
pub(crate) struct ComposeLoader<'a> {
    host: ComposeHost<'a>,
    pub(crate) errors: Vec<ComposeError>,
    pub(crate) missing_variables: Vec<ComposeError>,
    pub(crate) unset_variables: BTreeSet<String>,
    /// The variables of the included project that defines each service.
    pub(crate) service_variables: BTreeMap<String, Rc<Variables>>,
    /// The chain of files that include the current one.
    open_files: Vec<String>,
    include_count: usize,
}

/// The main project or an included one.
pub(crate) struct ProjectScope {
    dir: String,
    variables: Rc<Variables>,
    /// The files that `extends` has read.
    base_files: BTreeMap<String, Rc<ComposeNode>>,
}

impl ProjectScope {
    pub(crate) fn new(dir: &str, variables: Rc<Variables>) -> Self {
        Self { dir: dir.to_owned(), variables, base_files: BTreeMap::new() }
    }
}

impl<'a> ComposeLoader<'a> {
    pub(crate) fn new(host: ComposeHost<'a>) -> Self {
        Self {
            host,
            errors: Vec::new(),
            missing_variables: Vec::new(),
            unset_variables: BTreeSet::new(),
            service_variables: BTreeMap::new(),
            open_files: Vec::new(),
            include_count: 0,
        }
    }

    /// Merges `files` in order. `origin` is the place that names them.
    pub(crate) fn read_project(
        &mut self,
        files: &[String],
        mut scope: ProjectScope,
        origin: &ComposeNode,
    ) -> ComposeNode {
        let mut project = origin.with_fields(&[]);
        for file in files {
            let Some(mut root) = self.read_file(file, &scope.dir, &scope.variables, origin) else {
                continue;
            };
            self.open_files.push(file.clone());
            for item in root.remove("include").unwrap_or_default().items() {
                let included = self.include(&long_form(item, "path"), &scope);
                merge(&mut project, included.unwrap_or_default(), "");
            }
            self.open_files.pop();
            let (written, dir) = (root.clone(), scope.dir.clone());
            for (_, service) in services_mut(&mut root) {
                self.extend(service, &written, &dir, &mut scope, 0);
            }
            merge(&mut project, root, "");
            apply_tags(&mut project);
        }
        for (name, service) in services_mut(&mut project) {
            self.service_variables.entry(name.clone()).or_insert_with(|| scope.variables.clone());
            if let Some(build) = service.entry_mut("build") {
                build.set_default("context", &scope.dir);
            }
        }
        project
    }

    /// Returns the variables of `files`, or else of the `.env` in `dir`, overridden by `outer`.
    pub(crate) fn read_variables(
        &mut self,
        files: &[String],
        dir: &str,
        outer: &Variables,
        origin: &ComposeNode,
    ) -> Variables {
        let dotenv = Some(path::join(dir, ".env"))
            .filter(|file| files.is_empty() && self.host.files.text(file).is_some());
        let mut variables = Variables::new();
        for file in files.iter().chain(&dotenv) {
            let text = self.read_text(file, origin).unwrap_or_default();
            let parsed =
                env_file::parse(file, &text, &|name| outer.get(name).cloned(), &mut variables);
            self.errors.extend(parsed.err());
        }
        variables.extend(outer.clone());
        variables
    }

    fn include(&mut self, item: &ComposeNode, scope: &ProjectScope) -> Option<ComposeNode> {
        let paths = |key| -> Vec<String> {
            let written = item.get_texts(key).into_iter();
            written.map(|path| self.host.resolve_path(&scope.dir, path)).collect()
        };
        let (files, env_files, dir) =
            (paths("path"), paths("env_file"), paths("project_directory"));
        self.include_count += 1;
        if files.is_empty() || item.get_texts("path").into_iter().any(is_remote) {
            return self.fail(item, "`include` needs the path of a local file");
        }
        if let Some(file) = files.iter().find(|file| self.open_files.contains(file)) {
            return self.fail(item, &format!("{file} includes itself"));
        }
        if self.open_files.len() > INCLUDE_DEPTH_MAX || self.include_count > INCLUDE_COUNT_MAX {
            let limits = format!("{INCLUDE_COUNT_MAX} files and {INCLUDE_DEPTH_MAX} levels");
            return self.fail(item, &format!("`include` is limited to {limits}"));
        }
        let dir = dir.first().map_or(path::parent(&files[0]), String::as_str);
        let variables = self.read_variables(&env_files, dir, &scope.variables, item);
        Some(self.read_project(&files, ProjectScope::new(dir, variables.into()), item))
    }

    /// Merges `service` over the service that it extends. `root` is its file, whose paths are
    /// relative to `dir`.
    fn extend(
        &mut self,
        service: &mut ComposeNode,
        root: &ComposeNode,
        dir: &str,
        scope: &mut ProjectScope,
        depth: usize,
    ) -> Option<()> {
        service.get("extends")?;
        let extends = long_form(&service.remove("extends")?, "service");
        if depth == EXTENDS_DEPTH_MAX {
            return self
                .fail(&extends, &format!("`extends` is circular, or over {depth} levels deep"));
        }
        let file = extends.get_text("file").map(|file| self.host.resolve_path(dir, file));
        let dir = file.as_deref().map_or(dir, path::parent);
        if let Some(file) = file.as_ref().filter(|file| !scope.base_files.contains_key(*file)) {
            let other = self.read_file(file, dir, &scope.variables, &extends)?;
            scope.base_files.insert(file.clone(), other.into());
        }
        let other = file.as_ref().and_then(|file| scope.base_files.get(file)).cloned();
        let root = other.as_deref().unwrap_or(root);
        let name = extends.get_text("service").unwrap_or_default();
        let Some(mut base) = root.get("services").and_then(|all| all.entry(name)).cloned() else {
            return self
                .fail(&extends, &format!("{} has no service `{name}` to extend", root.file));
        };
        self.extend(&mut base, root, dir, scope, depth + 1);
        apply_tags(&mut base);
        merge(&mut base, service.with_value(service.value.clone()), "");
        service.value = base.value;
        Some(())
    }

    fn read_file(
        &mut self,
        file: &str,
        dir: &str,
        variables: &Variables,
        origin: &ComposeNode,
    ) -> Option<ComposeNode> {
        let text = self.read_text(file, origin)?;
        let yaml = parse_yaml(file, &text).map_err(|error| self.errors.push(error)).ok()?;
        let mut root = self.interpolate(&yaml, &file.into(), variables);
        SyntaxExpander { host: self.host, dir, errors: &mut self.errors }.expand_file(&mut root);
        Some(root)
    }

    fn read_text(&mut self, file: &str, origin: &ComposeNode) -> Option<String> {
        self.host.files.text(file).or_else(|| self.fail(origin, &unreadable(self.host, file)))
    }

    fn interpolate(
        &mut self,
        yaml: &YamlNode,
        file: &Rc<str>,
        variables: &Variables,
    ) -> ComposeNode {
        let tag = match yaml.tag.as_deref() {
            Some("!override") => Some(MergeTag::Override),
            Some("!reset") => Some(MergeTag::Reset),
            _ => None,
        };
        let is_plain = yaml.is_plain && yaml.tag.is_none();
        let node = ComposeNode {
            file: file.clone(),
            line: yaml.line,
            value: NodeValue::Null,
            tag,
            is_plain,
        };
        let mut child = |yaml| self.interpolate(yaml, file, variables);
        let value = match &yaml.value {
            _ if tag == Some(MergeTag::Reset) => NodeValue::Null,
            YamlValue::List(items) => NodeValue::List(items.iter().map(child).collect()),
            YamlValue::Map(entries) => NodeValue::Map(
                entries.iter().map(|(key, yaml)| (key.clone(), child(yaml))).collect(),
            ),
            YamlValue::Null => NodeValue::Null,
            YamlValue::Text(text) => NodeValue::Text(self.interpolate_text(text, &node, variables)),
        };
        ComposeNode { value, ..node }
    }

    fn interpolate_text(
        &mut self,
        text: &str,
        node: &ComposeNode,
        variables: &Variables,
    ) -> ComposeText {
        let result = ComposeText::interpolate(text, &|name| variables.get(name).cloned());
        let text = result.unwrap_or_else(|message| {
            self.errors.push(node.error(message));
            ComposeText::literal(text)
        });
        for (name, form) in text.variables() {
            if let VariableForm::Missing(reason) = form {
                let reason = if reason.is_empty() { String::new() } else { format!(" ({reason})") };
                self.missing_variables.push(node.error(format!(
                    "the required variable {name} has no value{reason}; set it in the shell or in .env"
                )));
            } else if *form == VariableForm::Unset {
                self.unset_variables.insert(name.clone());
            }
        }
        text
    }

    fn fail<T>(&mut self, node: &ComposeNode, message: &str) -> Option<T> {
        self.errors.push(node.error(message));
        None
    }
}

pub(crate) fn unreadable(host: ComposeHost, file: &str) -> String {
    match host.files.exists(file) {
        true => format!("cannot read {file}; it must be a readable text file of at most 1 MiB"),
        false => format!("{file} does not exist; create it, or correct the path"),
    }
}

fn services_mut(root: &mut ComposeNode) -> &mut [(String, ComposeNode)] {
    root.entry_mut("services").map(ComposeNode::entries_mut).unwrap_or_default()
}

fn parse_yaml(file: &str, text: &str) -> Result<YamlNode, ComposeError> {
    let (line, message) = match YamlNode::parse_lenient(text) {
        Ok((_, Some(line))) => {
            (line, "a second YAML document; move it to an override file".to_owned())
        }
        Ok((root, None)) if matches!(root.value, YamlValue::Map(_) | YamlValue::Null) => {
            return Ok(root);
        }
        Ok((root, None)) => (root.line, "expected a map with `services`".to_owned()),
        Err(error) => error,
    };
    // The parser notices a wrong space on its line or on the next one.
    let mut nearby = text.lines().zip(1..).take(line).skip(line.saturating_sub(2));
    let wrong_space = nearby.find_map(|(text, line)| {
        let found = text.chars().filter(|c| c.is_whitespace()).find_map(ConfusableChar::lookup)?;
        Some((line, format!("this line has {}; write {}", found.describe(), found.replacement)))
    });
    let (line, message) = wrong_space.unwrap_or((line, message));
    Err(ComposeError { file: file.to_owned(), line, message })
}
