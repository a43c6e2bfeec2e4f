//! The origin of a container's files: a Dockerfile with sources, or an image.

use synod_compose::ComposeNode;

use super::mounts::{Mounts, is_url_variable};
use super::{ComposeFile, variables};
use crate::command::escape_references;
use crate::dockerfile::{self, DockerStage};
use crate::draft::DraftService;
use crate::path;
use crate::stack::LanguageStack;

pub(super) struct ContainerOrigin {
    /// The source directory: the build context, or the directory mounted at the working directory.
    pub(super) dir: Option<String>,
    /// The path of `dir` inside the container.
    pub(super) workdir: Option<String>,
    pub(super) dockerfile: Option<String>,
    /// Whether the compose file overrides the image's command or entrypoint.
    pub(super) has_own_command: bool,
    /// The Dockerfile's target stage. Without a build, only `base` is set, to the image.
    pub(super) stage: DockerStage,
}

impl ContainerOrigin {
    pub(super) fn read(compose: &ComposeFile, node: &ComposeNode) -> Self {
        let working_dir = node.get_text("working_dir").map(str::to_owned);
        let has_own_command = node.get("command").or(node.get("entrypoint")).is_some();
        let Some(build) = node.get("build") else {
            let stage = DockerStage::from_image(node.get_text("image").unwrap_or("").to_owned());
            let dir = working_dir.as_ref().and_then(|dir| Mounts::source_of(node, dir));
            return Self { dir, workdir: working_dir, dockerfile: None, has_own_command, stage };
        };
        let context = build.get_text("context").unwrap_or(".");
        let file = path::join(context, build.get_text("dockerfile").unwrap_or("Dockerfile"));
        let inline = build
            .get("dockerfile_inline")
            .and_then(ComposeNode::interpolated)
            .map(variables::redact);
        let text = inline.or_else(|| compose.project.text(&file)).unwrap_or_default();
        let stage = dockerfile::parse_stage(&text, build.get_text("target"));
        // In a monorepo the context is often the root, so prefer the Dockerfile's directory.
        let has_package = |dir: &&str| {
            LanguageStack::detect_all(compose.project, dir).is_ok_and(|all| !all.is_empty())
        };
        let dir = Some(path::parent(&file)).filter(has_package).unwrap_or(context).to_owned();
        let workdir = stage.workdir.clone().or(working_dir);
        Self { dir: Some(dir), workdir, dockerfile: Some(file), has_own_command, stage }
    }

    /// Copies the Dockerfile's variables to the service, except those specific to the image.
    pub(super) fn import_env(&self, service: &mut DraftService) {
        let is_image_specific = |(name, value): &&(String, String)| {
            let is_tool_setting =
                ["PIP_", "POETRY_", "UV_"].iter().any(|start| name.starts_with(start));
            is_tool_setting
                || value.contains('$')
                || (value.starts_with('/') && !is_url_variable(name))
        };
        let (image_specific, portable): (Vec<_>, Vec<_>) =
            self.stage.env.iter().partition(is_image_specific);
        for (name, value) in portable {
            service.set_env(name, escape_references(value));
        }
        if !image_specific.is_empty() {
            let names: Vec<&str> = image_specific.iter().map(|(name, _)| name.as_str()).collect();
            service
                .comment(format!("Not set, since they describe its image: {}.", names.join(", ")));
        }
    }

    /// Reports a different `working_dir`: a service runs in the package directory where it is
    /// built.
    pub(super) fn report_working_dir(&self, node: &ComposeNode, service: &mut DraftService) {
        let dir = node.get_text("working_dir").map(str::to_owned);
        if let Some(dir) = dir.filter(|dir| Some(dir) != self.workdir.as_ref()) {
            let problem = format!("its container works in {dir}, but it starts in {}", service.dir);
            service.add_issue(problem, "correct the paths in `run`, or begin it with `cd`");
        }
    }
}
