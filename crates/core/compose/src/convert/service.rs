//! Writes the table of one service.

use super::keys::{self, KeyTable};
use super::{ComposeIssue, ConvertedTables, ServiceSelection, label, note};
use crate::long_syntax::is_remote;
use crate::node::{ComposeNode, parse_bool};
use crate::project::ComposeProject;
use crate::toml::{self, literal};
use crate::{path, units};

pub(super) struct ServiceWriter<'a> {
    pub(super) project: &'a ComposeProject<'a>,
    pub(super) selection: &'a ServiceSelection<'a>,
    /// The service's name in the compose file.
    pub(super) name: &'a str,
    pub(super) node: &'a ComposeNode,
    pub(super) output: &'a mut ConvertedTables,
    lines: String,
}

impl<'a> ServiceWriter<'a> {
    pub(super) fn write(
        selection: &'a ServiceSelection<'a>,
        name: &'a str,
        node: &'a ComposeNode,
        output: &'a mut ConvertedTables,
    ) {
        let project = selection.project;
        let mut writer = Self { project, selection, name, node, output, lines: String::new() };
        writer.check_keys(name, node, keys::SERVICE);
        writer.write_image();
        writer.write_command("entrypoint", "entrypoint");
        writer.write_command("command", "run");
        writer.write_settings();
        writer.write_limits();
        writer.write_environment();
        writer.write_network();
        writer.write_mounts();
        writer.write_lifecycle();
        let header = format!("service.{}", label(project, "services", name));
        writer.output.tables.push((header, writer.lines));
    }

    /// Adds a line. `value` is TOML.
    pub(super) fn set(&mut self, key: &str, value: impl Into<Option<String>>) {
        if let Some(value) = value.into() {
            self.lines += &format!("{key} = {value}\n");
        }
    }

    pub(super) fn comment(&mut self, text: &str) {
        self.lines += &toml::comment(text, "  ");
    }

    /// Parses the scalar at the first of `paths` that is not empty, and refuses an invalid one.
    pub(super) fn parse<T>(
        &mut self,
        paths: &[&str],
        expected: &str,
        parse: fn(&'a str) -> Option<T>,
    ) -> Option<T> {
        let mut nodes = paths.iter().filter_map(|path| Some((path, self.node.at(path)?)));
        let (path, node) = nodes.find(|(_, node)| node.text() != Some(""))?;
        self.record_copy(node);
        let value = node.text().and_then(parse);
        if value.is_none() {
            self.refuse(node, &format!("`{path}` is not valid"), &format!("write {expected}"));
        }
        value
    }

    pub(super) fn text(&mut self, path: &str) -> Option<&'a str> {
        self.parse(&[path], "a string", Some)
    }

    pub(super) fn flag(&mut self, path: &str) -> Option<bool> {
        self.parse(&[path], "true or false", parse_bool)
    }

    pub(super) fn count(&mut self, paths: &[&str]) -> Option<u16> {
        self.parse(paths, "a whole number", |text| text.parse().ok())
    }

    pub(super) fn check_keys(&mut self, subject: &str, node: &ComposeNode, table: KeyTable) {
        keys::issues(subject, node, table, "").into_iter().for_each(|issue| self.add_issue(issue));
    }

    pub(super) fn list(&mut self, node: &ComposeNode, problem: &str, remedy: &str) {
        self.add_issue(note(self.name, format!("{problem} ({})", node.location()), remedy));
    }

    pub(super) fn refuse(&mut self, node: &ComposeNode, problem: &str, remedy: &str) {
        let issue = note(self.name, format!("{problem} ({})", node.location()), remedy);
        self.add_issue(ComposeIssue { is_refusal: true, ..issue });
    }

    pub(super) fn add_issue(&mut self, issue: ComposeIssue) {
        if !self.output.issues.contains(&issue) {
            let prefix = if issue.is_refusal { "TODO: " } else { "" };
            self.comment(&format!("{prefix}{}; {}.", issue.problem, issue.remedy));
            self.output.issues.push(issue);
        }
    }

    /// Returns the top-level definition that `user` names, after checking its keys.
    pub(super) fn definition(
        &mut self,
        section: &str,
        name: &str,
        user: &ComposeNode,
        table: KeyTable,
    ) -> Option<&'a ComposeNode> {
        let definition = self.project.root.get(section).and_then(|all| all.entry(name));
        match definition {
            Some(definition) => self.check_keys(&format!("{section}.{name}"), definition, table),
            None if (section, name) == ("networks", "default") => {}
            None => self.refuse(
                user,
                &format!("`{name}` is not defined"),
                &format!("add it to the top-level `{section}`"),
            ),
        }
        definition
    }

    fn write_image(&mut self) {
        let (image, policy) = (self.text("image"), self.text("pull_policy"));
        let context = self.text("build.context");
        // Projects often ship a compose file without the sources of its published images.
        match context.filter(|dir| image.is_none() || self.project.host.files.exists(dir)) {
            Some(context) => self.write_build(context, image),
            None if image.is_none() => {
                self.refuse(self.node, "it has no `image` or `build`", "add one");
            }
            None => self.set("image", image.map(literal)),
        }
        let is_honored = match policy {
            None | Some("if_not_present" | "missing") => true,
            Some(policy) => context.is_some() && ["build", "never"].contains(&policy),
        };
        if let Some(node) = self.node.get("pull_policy").filter(|_| !is_honored) {
            self.list(
                node,
                "`pull_policy` is ignored",
                "Synod pulls missing images, and all with `synod up --pull`",
            );
        }
    }

    fn write_build(&mut self, context: &str, tag: Option<&str>) {
        if is_remote(context) {
            self.refuse(self.node, "`build.context` is a URL", "clone it, and name the directory");
        }
        self.set("build.context", literal(context));
        if let Some(text) = self.text("build.dockerfile_inline") {
            self.set("build.inline", literal(text));
        } else {
            let file = path::join(context, self.text("build.dockerfile").unwrap_or("Dockerfile"));
            self.set("build.dockerfile", literal(&file));
        }
        self.copy_text("build.target", "build.target");
        self.set("build.tag", tag.map(literal).or_else(|| self.default_tag()));
        self.write_variables("build.args", "build.args");
    }

    /// Returns Compose's name for a built image, if another service mentions it. An unused tag
    /// would keep services from sharing one build.
    fn default_tag(&self) -> Option<String> {
        let mut texts = Vec::new();
        for (_, node) in self.project.services().iter().filter(|(name, _)| name != self.name) {
            let args = node.get_entries("build.args").iter().map(|(_, value)| value.text());
            let settings = ["image", "build.dockerfile_inline"].map(|key| node.get_text(key));
            texts.extend(args.chain(settings).flatten().map(str::to_owned));
            let name = node.get_text("build.dockerfile").unwrap_or("Dockerfile");
            let file = node.get_text("build.context").map(|context| path::join(context, name));
            texts.extend(file.and_then(|file| self.project.host.files.text(&file)));
        }
        let tags =
            ['-', '_'].map(|it| format!("{}{it}{}", self.project.name, self.name).to_lowercase());
        tags.iter().find(|tag| texts.iter().any(|text| text.contains(*tag))).map(|tag| literal(tag))
    }

    fn write_settings(&mut self) {
        self.copy_text("platform", "platform");
        self.copy_text("working_dir", "workdir");
        self.copy_text("user", "user");
        for key in ["cap_add", "cap_drop"] {
            let names = self.node.get_texts(key).into_iter().map(str::to_ascii_uppercase);
            self.set(key, toml::list(names.map(|name| literal(name.trim_start_matches("CAP_")))));
        }
        for (key, default) in [("init", true), ("read_only", false)] {
            let value = self.flag(key).filter(|value| *value != default);
            self.set(key, value.map(|value| value.to_string()));
        }
    }

    /// A limit of 0 or -1 means none.
    fn write_limits(&mut self) {
        let memory = ["deploy.resources.limits.memory", "mem_limit"];
        for (key, paths) in [("resources.memory", &memory[..]), ("shm_size", &["shm_size"])] {
            let bytes = self.parse(paths, "a size such as 512m", units::parse_size);
            self.set(key, bytes.filter(|bytes| *bytes > 0).map(toml::size));
        }
        let cpu = ["deploy.resources.limits.cpus", "cpus"];
        let pids = ["deploy.resources.limits.pids", "pids_limit"];
        for (key, paths) in [("resources.cpu", cpu), ("resources.pids", pids)] {
            let limit = self.parse(&paths, "a number", |text| text.parse::<f64>().ok());
            self.set(key, limit.filter(|limit| *limit > 0.0).map(|limit| limit.to_string()));
        }
        for (name, node) in self.node.get_entries("ulimits") {
            let limit = |key| node.get(key).unwrap_or(node).text()?.parse::<i64>().ok();
            match limit("soft").zip(limit("hard")) {
                Some((soft, hard)) => {
                    self.set(&format!("ulimits.{}", toml::key(name)), format!("[{soft}, {hard}]"));
                }
                None => self.refuse(
                    node,
                    "the ulimit is not valid",
                    "write a number, or `soft` and `hard`",
                ),
            }
        }
    }

    pub(super) fn copy_text(&mut self, from: &str, to: &str) {
        let value = self.text(from).map(literal);
        self.set(to, value);
    }
}
