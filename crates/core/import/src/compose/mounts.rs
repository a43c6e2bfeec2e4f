//! Maps the container paths of volumes, secrets and configs to host paths.

use synod_compose::ComposeNode;

use super::ComposeFile;
use crate::command::RunCommand;
use crate::draft::DraftService;
use crate::path;

/// The directory that replaces named volumes.
pub(super) const DATA_DIR: &str = ".data";
/// The directory from which database images run scripts on a new database.
pub(super) const INIT_SCRIPTS_DIR: &str = "/docker-entrypoint-initdb.d";

pub(super) struct Mounts {
    mounts: Vec<Mount>,
    /// The container's working directory, and the matching source directory.
    workdir_mapping: Option<(String, String)>,
}

struct Mount {
    target: String,
    source: MountSource,
    location: String,
    /// Whether the mount's path was rewritten, or the mount is unnecessary.
    is_handled: bool,
}

#[derive(PartialEq, Eq)]
enum MountSource {
    /// A source that is not a file in the project, such as an external secret.
    External,
    /// A path relative to the project root.
    Path(String),
    Volume,
}

impl Mounts {
    /// Reads the mounts of a container that has the project's `dir` at `workdir`.
    pub(super) fn read(
        compose: &ComposeFile,
        node: &ComposeNode,
        dir: Option<&str>,
        workdir: Option<&str>,
    ) -> Self {
        let mut mounts = volumes(node);
        mounts.extend(file_mounts(compose, node, "secrets"));
        mounts.extend(file_mounts(compose, node, "configs"));
        let workdir_mapping = workdir.map(str::to_owned).zip(dir.map(str::to_owned));
        for mount in &mut mounts {
            // Sources mounted over their copy in the image, and package volumes, need no mapping.
            let host_path = workdir_mapping.as_ref().and_then(|(workdir, dir)| {
                Some(path::join(dir, strip_dir(&mount.target, workdir)?))
            });
            let is_source =
                host_path.is_some_and(|host_path| mount.source == MountSource::Path(host_path));
            let is_context =
                dir.is_some_and(|dir| mount.source == MountSource::Path(dir.to_owned()));
            let ignored_targets = ["/node_modules", "/etc/localtime", "/etc/timezone"];
            mount.is_handled = is_source
                || is_context
                || ignored_targets.iter().any(|end| mount.target.ends_with(end));
        }
        // The deepest mount of a path wins.
        mounts.sort_by_key(|mount| std::cmp::Reverse(mount.target.len()));
        Self { mounts, workdir_mapping }
    }

    /// Returns the project directory that is mounted at `dir`.
    pub(super) fn source_of(node: &ComposeNode, dir: &str) -> Option<String> {
        volumes(node).into_iter().find_map(|mount| match mount.source {
            MountSource::Path(source) => Some(path::join(&source, strip_dir(dir, &mount.target)?)),
            _ => None,
        })
    }

    /// Returns the sources of the bind mounts under `dir` that satisfy `can_take`, and marks them
    /// as handled.
    pub(super) fn claim_bind_mounts(
        &mut self,
        dir: &str,
        can_take: impl Fn(&str) -> bool,
    ) -> Vec<String> {
        let mut taken = Vec::new();
        for mount in self.mounts.iter_mut().filter(|mount| strip_dir(&mount.target, dir).is_some())
        {
            if let MountSource::Path(source) = &mount.source
                && can_take(source)
            {
                mount.is_handled = true;
                taken.push((&mount.target, source.clone()));
            }
        }
        taken.sort();
        taken.into_iter().map(|(_, source)| source).collect()
    }

    /// Marks data volumes as handled, for a server that gets its data directory as an argument.
    pub(super) fn mark_volumes_handled(&mut self) {
        for mount in &mut self.mounts {
            mount.is_handled |= mount.source == MountSource::Volume
                || (mount.target.contains("/data") && !mount.target.starts_with(INIT_SCRIPTS_DIR));
        }
    }

    /// Replaces the container's paths in the service's command and variables.
    pub(super) fn replace_paths(&mut self, service: &mut DraftService) {
        let (dir, data) = (service.dir.clone(), format!("{DATA_DIR}/{}", service.name));
        let can_own_data = service.instances.is_none() && service.data.is_none();
        let mut has_data = false;
        for mount in &mut self.mounts {
            let source = match &mount.source {
                MountSource::Path(source) => source,
                MountSource::Volume if can_own_data && !has_data && !mount.is_handled => &data,
                MountSource::Volume | MountSource::External => continue,
            };
            let is_replaced =
                replace_path_prefix(service, &mount.target, &path::relative(&dir, source));
            mount.is_handled |= is_replaced;
            has_data |= is_replaced && mount.source == MountSource::Volume;
        }
        if let Some((workdir, _)) = &self.workdir_mapping {
            replace_path_prefix(service, workdir, ".");
        }
        if has_data {
            service.data = Some(data);
        }
    }

    /// Reports the unhandled mounts, which the program may still need.
    pub(super) fn report(&self, service: &mut DraftService) {
        for Mount { target, source, location, .. } in self.mounts.iter().filter(|m| !m.is_handled) {
            let (problem, remedy) = match source {
                MountSource::External => (
                    format!("{target} ({location}) is not a file in the project"),
                    "pass its content in `env`, as ${env.NAME}".to_owned(),
                ),
                MountSource::Path(source) if target.starts_with(INIT_SCRIPTS_DIR) => (
                    format!("its image runs {source} on a new database ({location})"),
                    "run the same once by hand; a task would run it again after each `synod down`"
                        .to_owned(),
                ),
                MountSource::Path(source) => (
                    format!("its container has {source} at {target} ({location})"),
                    format!(
                        "if it reads that, give it the path {}",
                        path::relative(&service.dir, source)
                    ),
                ),
                MountSource::Volume => (
                    format!("its container keeps {target} in a volume ({location})"),
                    format!(
                        "set data = \"{DATA_DIR}/{}\", and make it write to $SYNOD_DATA",
                        service.name
                    ),
                ),
            };
            service.add_issue(problem, remedy);
        }
    }
}

fn volumes(node: &ComposeNode) -> Vec<Mount> {
    let mount = |volume: &ComposeNode| {
        // An anonymous volume only masks part of another mount.
        let source = match (volume.get_text("type")?, volume.get_text("source")?) {
            ("bind", home) if home.starts_with('~') => MountSource::External,
            ("bind", file) => MountSource::Path(file.to_owned()),
            _ => MountSource::Volume,
        };
        let target = volume.get_text("target")?.to_owned();
        Some(Mount { target, source, location: volume.location(), is_handled: false })
    };
    node.get_items("volumes").iter().filter_map(mount).collect()
}

/// Reads `secrets` or `configs`.
fn file_mounts(compose: &ComposeFile, node: &ComposeNode, key: &str) -> Vec<Mount> {
    let mount = |used: &ComposeNode| {
        let name = used.get_text("source")?;
        let file = compose.model.root.get(key).and_then(|all| all.get(name)?.get_text("file"));
        Some(Mount {
            target: used.get_text("target")?.to_owned(),
            source: file.map_or(MountSource::External, |file| MountSource::Path(file.to_owned())),
            location: used.location(),
            is_handled: false,
        })
    };
    node.get_items(key).iter().filter_map(mount).collect()
}

/// Returns whether a variable's name suggests a URL path and not a file path.
pub(super) fn is_url_variable(name: &str) -> bool {
    ["BASE_PATH", "CONTEXT_PATH", "ENDPOINT", "PREFIX", "ROUTE", "URL"]
        .iter()
        .any(|part| name.contains(part))
}

/// Returns `path` relative to `dir`, if it is `dir` or inside it.
fn strip_dir<'a>(path: &'a str, dir: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(dir.trim_end_matches('/'))?;
    if rest.is_empty() { Some(".") } else { rest.strip_prefix('/') }
}

/// Replaces the path prefix `from` in the command and variables. Returns whether it occurred.
fn replace_path_prefix(service: &mut DraftService, from: &str, to: &str) -> bool {
    let mut is_replaced = false;
    // A path with spaces or quotes would need context-dependent quoting.
    let is_plain = to.chars().all(|c| c.is_alphanumeric() || "-_./".contains(c));
    let values =
        service.env.iter_mut().filter(|(name, _)| !is_url_variable(name)).map(|(_, value)| value);
    let texts = service.run.iter_mut().flat_map(RunCommand::texts_mut).chain(values);
    for text in texts.filter(|_| is_plain && from != "/") {
        let is_whole = |index: &usize| {
            let (before, after) = (&text[..*index], &text[index + from.len()..]);
            let begins = before.is_empty() || before.ends_with([' ', '=', '"', '\'', '(']);
            begins && (after.is_empty() || after.starts_with(['/', ' ', '"', '\'', ')']))
        };
        let offsets: Vec<usize> =
            text.match_indices(from).map(|(index, _)| index).filter(is_whole).collect();
        for index in offsets.into_iter().rev() {
            text.replace_range(index..index + from.len(), to);
            is_replaced = true;
        }
    }
    is_replaced
}
