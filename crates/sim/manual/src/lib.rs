//! Loads the repository's Markdown pages, so that tests can check them against the code.
//!
//! This crate's tests check links, paths, manifests, routes and cargo commands. The binary and
//! `xtask` check their own commands with [`commands_of`], since only they have the parsers.

mod command;
mod page;
mod shell;

use std::path::{Path, PathBuf};

pub use command::DocCommand;
pub use page::{CodeSnippet, DocPage};

/// Returns the root of the repository that this crate was built in.
#[must_use]
pub fn repository() -> &'static Path {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.ancestors().nth(3).expect("the crate is three directories below the root")
}

/// Returns the sorted, root-relative paths of all files with `extension` that git does not ignore.
#[must_use]
pub fn files(extension: &str) -> Vec<PathBuf> {
    let walk = ignore::WalkBuilder::new(repository()).parents(false).require_git(false).build();
    let paths = walk.flatten().map(ignore::DirEntry::into_path);
    let mut files: Vec<PathBuf> = paths
        .filter(|path| path.extension().is_some_and(|found| found == extension))
        .filter_map(|path| Some(path.strip_prefix(repository()).ok()?.to_owned()))
        .collect();
    files.sort();
    files
}

#[must_use]
pub fn pages() -> Vec<DocPage> {
    files("md").iter().map(DocPage::read).collect()
}

/// Returns every command in the docs that starts with `program`.
///
/// # Panics
/// Panics if there is none, since the caller's check would pass vacuously.
#[must_use]
pub fn commands_of(program: &str) -> Vec<DocCommand> {
    let all = pages().into_iter().flat_map(|page| page.commands());
    let commands: Vec<DocCommand> =
        all.filter_map(|command| command.for_program(program)).collect();
    assert!(!commands.is_empty(), "no page has a command of {program}");
    commands
}
