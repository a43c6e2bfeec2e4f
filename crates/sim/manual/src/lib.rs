//! The repository's Markdown pages, for the tests that keep them true.
//!
//! This crate's own tests check links, paths, manifests, routes and cargo's commands. The binary and
//! `xtask` each check their commands with [`commands_of`], since only they have their parsers.

mod command;
mod page;
mod shell;

use std::path::{Path, PathBuf};

pub use command::DocCommand;
pub use page::{CodeSnippet, DocPage};

/// The top of the repository that this crate was built in.
#[must_use]
pub fn repository() -> &'static Path {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.ancestors().nth(3).expect("the crate lies three folders below the top")
}

/// The files with this extension that git does not ignore, as seen from the top, sorted.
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

/// The commands of all pages that begin with these words.
///
/// # Panics
/// When there is none: a check of them would prove nothing.
#[must_use]
pub fn commands_of(program: &str) -> Vec<DocCommand> {
    let all = pages().into_iter().flat_map(|page| page.commands());
    let commands: Vec<DocCommand> =
        all.filter_map(|command| command.for_program(program)).collect();
    assert!(!commands.is_empty(), "no page has a command of {program}");
    commands
}
