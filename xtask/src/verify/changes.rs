//! Reads the inputs of the suite selection from git and cargo.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, ensure};
use serde_json::Value;

use super::selection::CrateGraph;
use crate::{cargo, git};

const WINDOW_SECONDS: u64 = 12 * 60 * 60;

/// Returns the files that the commits of the twelve hours up to HEAD changed, and uncommitted files.
pub(super) fn recent_files(root: &Path) -> anyhow::Result<BTreeSet<String>> {
    let git = |args: &str| git::output(root, &args.split(' ').collect::<Vec<_>>());
    ensure!(git("rev-parse --is-shallow-repository")?.trim() == "false", "the clone is shallow");
    let head: u64 = git("log -1 --format=%ct")?.trim().parse()?;
    let since = head.saturating_sub(WINDOW_SECONDS);
    // With `--no-renames`, a moved file counts for its old crate too.
    let names = "-z --name-only --no-renames";
    let lists = [
        git(&format!("log {names} --format= --diff-merges=first-parent --max-age={since}"))?,
        git(&format!("diff {names} HEAD"))?,
        git("ls-files -z --others --exclude-standard")?,
    ];
    Ok(lists
        .iter()
        .flat_map(|list| list.split('\0'))
        .filter(|file| !file.is_empty())
        .map(str::to_owned)
        .collect())
}

pub(super) fn crate_graph(root: &Path) -> anyhow::Result<CrateGraph> {
    let metadata = cargo::output(root, &["metadata", "--format-version=1", "--no-deps"])?;
    parse_graph(&serde_json::from_str(&metadata)?).context("unexpected output of `cargo metadata`")
}

fn parse_graph(metadata: &Value) -> Option<CrateGraph> {
    let root = format!("{}/", metadata["workspace_root"].as_str()?);
    let relative = |path: &Value| Some(path.as_str()?.strip_prefix(&root)?.to_owned());
    let mut graph = CrateGraph::new();
    for package in metadata["packages"].as_array()? {
        let dir = relative(&package["manifest_path"])?.strip_suffix("/Cargo.toml")?.to_owned();
        let used = package["dependencies"].as_array()?.iter().filter(|used| used["kind"] != "dev");
        graph.insert(dir, used.filter_map(|used| relative(&used["path"])).collect());
    }
    Some(graph)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use super::*;

    fn git_at(dir: &Path, hour: u32, args: &str) {
        let mut command = Command::new("git");
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap());
        command.env("GIT_COMMITTER_DATE", format!("2020-01-01T{hour:02}:00:00Z"));
        command.args(["-c", "user.name=Test", "-c", "user.email=test@example.test"]);
        let output = command.args(args.split(' ')).current_dir(dir).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    fn repository() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        git_at(dir.path(), 0, "init");
        for (hour, file) in [(0, "edited"), (0, "from"), (1, "old"), (3, "recent")] {
            fs::write(dir.path().join(file), file).unwrap();
            git_at(dir.path(), hour, "add .");
            git_at(dir.path(), hour, "commit -m add");
        }
        git_at(dir.path(), 14, "mv from to");
        git_at(dir.path(), 14, "commit -m move");
        dir
    }

    #[test]
    fn recent_files_include_commits_and_working_tree() {
        let dir = repository();
        fs::write(dir.path().join("edited"), "").unwrap();
        fs::write(dir.path().join("new"), "").unwrap();
        let files = Vec::from_iter(recent_files(dir.path()).unwrap());
        assert_eq!(files, ["edited", "from", "new", "recent", "to"]);
    }

    #[test]
    fn rejects_shallow_or_missing_history() {
        let dir = repository();
        git_at(dir.path(), 0, "clone --no-local --depth=1 . copy");
        let error = || recent_files(&dir.path().join("copy")).unwrap_err().to_string();
        assert_eq!(error(), "the clone is shallow");
        fs::remove_dir_all(dir.path().join("copy/.git")).unwrap();
        assert!(error().ends_with("is not a git clone"));
    }

    #[test]
    fn graph_omits_dev_dependencies() {
        let graph = crate_graph(synod_manual::repository()).unwrap();
        assert_eq!(graph["examples/shop/order"], ["examples/shop/chassis"]);
        assert!(graph["examples/shop/chassis"].is_empty());
    }
}
