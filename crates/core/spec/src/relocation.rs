//! Paths that mean the same on every node of a cluster.
//!
//! A portable service is *relocated* before it is applied to a cluster: the paths of the caller's
//! machine are replaced with paths below [`PROJECT_DIR`] and [`NODE_DIR`].

use std::path::{Path, PathBuf};

use crate::{App, Service, Template, TemplateSegment};

/// The placeholder for the manifest's directory. Paths below it are only displayed.
pub const PROJECT_DIR: &str = "/@project";
/// The placeholder for the data directory of the node that runs an instance.
pub const NODE_DIR: &str = "/@node";

/// Resolves a path below [`NODE_DIR`]. Returns any other path unchanged.
#[must_use]
pub fn path_on_node(path: &Path, data_dir: &Path) -> PathBuf {
    path.strip_prefix(NODE_DIR).map_or_else(|_| path.to_owned(), |rest| data_dir.join(rest))
}

impl App {
    /// Returns the [`App::path`] of an app whose services are all relocated.
    #[must_use]
    pub fn relocated_path(name: &str) -> PathBuf {
        Path::new(PROJECT_DIR).join(format!("{name}.toml"))
    }

    /// Returns the directory on each node that holds the app's relative `data` paths.
    #[must_use]
    pub fn relocated_data_root(name: &str) -> String {
        format!("{NODE_DIR}/data/{name}")
    }

    /// Returns whether the app is identified by its name alone.
    #[must_use]
    pub fn is_relocated(&self) -> bool {
        self.path.starts_with(PROJECT_DIR)
    }
}

impl Service {
    /// Returns whether the service needs neither the files nor the environment of its caller.
    #[must_use]
    pub fn is_relocated(&self) -> bool {
        self.dir == Path::new(PROJECT_DIR)
    }

    /// Returns the templates of `entrypoint` and `run`.
    pub fn arguments_mut(&mut self) -> impl Iterator<Item = &mut Template> {
        let entrypoint = self.container.iter_mut().flat_map(|it| &mut it.entrypoint).flatten();
        entrypoint.chain(&mut self.run)
    }

    /// Replaces the directory `from` with `to` in the arguments, `env` and `data`.
    pub fn replace_directory(&mut self, from: &str, to: &str) {
        let replace = |template: &mut Template| {
            for segment in &mut template.segments {
                if let TemplateSegment::Literal(text) = segment {
                    *text = replace_directory(text, from, to);
                }
            }
        };
        self.arguments_mut().for_each(replace);
        self.env.values_mut().chain(&mut self.data).for_each(replace);
    }
}

/// Skips the occurrences of `from` that are the start of a longer file name.
fn replace_directory(text: &str, from: &str, to: &str) -> String {
    let mut parts = text.split(from);
    let mut replaced = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let is_longer = part.starts_with(|c: char| c.is_alphanumeric() || "-_.".contains(c));
        replaced.extend([if is_longer { from } else { to }, part]);
    }
    replaced
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_directory_names_are_replaced() {
        let replaced = replace_directory("--db=/d/x:/d2:/d", "/d", NODE_DIR);
        assert_eq!(replaced, "--db=/@node/x:/d2:/@node");
    }
}
