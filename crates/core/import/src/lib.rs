//! A first manifest from what a project has: a compose file, a Procfile, or its package files.
//!
//! Each source is read into a `ManifestDraft`, which is then written as commented TOML. What can't be
//! carried over becomes an [`ImportIssue`] with its remedy: nothing is dropped silently. Files and
//! installed programs are seen through [`Project`], so nothing here touches the machine.
//!
//! The user's page is `docs/init.md`.

mod command;
mod compose;
mod dockerfile;
mod draft;
mod listen_port;
mod packages;
mod path;
mod procfile;
mod project;
mod render;
mod stack;
mod yaml;

pub use draft::ImportIssue;
pub use project::{Project, ProjectEntry};

use draft::ManifestDraft;

/// The files that list a project's services, in the order in which they are looked for.
const SERVICE_FILES: [&str; 6] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yaml",
    "docker-compose.yml",
    "Procfile",
    "Procfile.dev",
];

/// A manifest, and what its user has yet to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportedManifest {
    /// The text of `app.toml`, which belongs into the project's top directory.
    pub manifest: String,
    /// The files that it was made from.
    pub source: String,
    /// The services that the manifest runs.
    pub services: Vec<String>,
    /// The services that stand in it as comments, because an obstacle keeps them from running.
    pub disabled: Vec<String>,
    /// What could not be carried over.
    pub issues: Vec<ImportIssue>,
    /// The directories that builds and services will make, which don't belong under version control.
    pub generated: Vec<String>,
}

/// Why there is no manifest.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A file is not what its name says.
    #[error("{file}:{line}: {message}")]
    Malformed {
        /// Its path in the project.
        file: String,
        /// Counted from 1.
        line: usize,
        message: String,
    },
    /// The project has none of the files that are known.
    #[error("found no compose file, Procfile or package file with something to run")]
    NothingFound,
    /// The file is missing, or not text.
    #[error("cannot read {0} as text")]
    Unreadable(String),
}

/// Makes the manifest of the project whose directory is called `name`, from the file `from` if one is
/// given. Otherwise a compose file wins over a Procfile, and that over package files.
///
/// # Errors
/// When no source is found, or the source can't be read.
pub fn import(
    project: &dyn Project,
    name: &str,
    from: Option<&str>,
) -> Result<ImportedManifest, Error> {
    let mut draft = ManifestDraft::new(name);
    let from = from.map(|file| path::join(".", file));
    let found = || SERVICE_FILES.into_iter().find(|file| project.has(file)).map(str::to_owned);
    match from.or_else(found) {
        Some(file) => read(project, &file, &mut draft)?,
        None => packages::read_all(project, &mut draft)?,
    }
    if draft.services.is_empty() {
        return Err(Error::NothingFound);
    }
    draft.finish();
    Ok(ImportedManifest {
        manifest: render::manifest(&draft),
        services: draft.names(|service| !service.is_disabled),
        disabled: draft.names(|service| service.is_disabled),
        generated: draft.generated(),
        source: draft.source,
        issues: draft.issues,
    })
}

fn read(project: &dyn Project, file: &str, draft: &mut ManifestDraft) -> Result<(), Error> {
    let text = project.text(file).filter(|text| !text.contains(char::REPLACEMENT_CHARACTER));
    let text = text.ok_or_else(|| Error::Unreadable(file.to_owned()))?;
    let name = path::name(file);
    file.clone_into(&mut draft.source);
    if name.contains("Procfile") {
        procfile::read(project, file, &text, draft)
    } else if stack::is_package_file(name) {
        packages::read(project, path::parent(file), draft).map(drop)
    } else {
        compose::read(project, file, &text, draft)
    }
}
