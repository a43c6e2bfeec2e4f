//! Generates a first manifest from a project's compose file, Procfile or package files.
//!
//! Each source is read into a `ManifestDraft`, which is rendered as commented TOML. Anything that
//! can't be converted becomes an [`ImportIssue`] with a remedy: nothing is dropped silently. All
//! access to files and installed programs goes through [`Project`].
//!
//! `docs/start/init.md` is the user's guide.

mod command;
mod compose;
mod dockerfile;
mod draft;
mod listen_port;
mod packages;
mod procfile;
mod project;
mod render;
mod stack;

pub use draft::ImportIssue;
pub use project::{Project, ProjectEntry};

use draft::ManifestDraft;
use synod_compose::path;

/// The files that list a project's services, in search order.
const SERVICE_FILES: [&str; 6] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yaml",
    "docker-compose.yml",
    "Procfile",
    "Procfile.dev",
];

/// A generated manifest, and the issues that the user must resolve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportedManifest {
    /// The text of `app.toml`, for the project's root directory.
    pub manifest: String,
    /// The names of the imported files.
    pub source: String,
    /// The services that the manifest runs.
    pub services: Vec<String>,
    /// The services that are commented out, because an issue prevents them from running.
    pub disabled: Vec<String>,
    pub issues: Vec<ImportIssue>,
    /// Directories that builds and services create, which don't belong in version control.
    pub generated: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A file could not be parsed.
    #[error("{file}:{line}: {message}")]
    Malformed {
        /// The path within the project.
        file: String,
        /// The 1-based line number.
        line: usize,
        message: String,
    },
    /// The project has no supported file with something to run.
    #[error("found no compose file, Procfile or package file with something to run")]
    NothingFound,
    /// The file is missing, or not text.
    #[error("cannot read {0} as text")]
    Unreadable(String),
}

/// Generates the manifest for a project whose directory is called `name`. Imports `from` if given;
/// otherwise prefers a compose file, then a Procfile, then package files.
///
/// # Errors
/// Fails if no source is found, or the source can't be read.
pub fn import(
    project: &dyn Project,
    name: &str,
    from: Option<&str>,
) -> Result<ImportedManifest, Error> {
    let mut draft = ManifestDraft::new(name);
    let from = from.map(|file| path::join(".", file));
    let find_service_file =
        || SERVICE_FILES.into_iter().find(|file| project.has(file)).map(str::to_owned);
    match from.or_else(find_service_file) {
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
        generated: draft.generated_dirs(),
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
        compose::read(project, file, draft)
    }
}
