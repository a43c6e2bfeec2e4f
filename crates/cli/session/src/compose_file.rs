//! Reads a compose file in place of a manifest.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use synod_compose::{
    ComposeError, ComposeFiles, ComposeHost, ComposeIssue, ComposeManifest, ComposeProject,
    ConvertOptions, FILE_NAMES, Variables,
};
use synod_operation::{Failure, FailureKind};
use synod_term::Terminal;

/// Larger files are not read.
const FILE_LEN_MAX: u64 = 1 << 20;

/// A compose file on this machine, with this process's environment.
pub struct LocalCompose {
    /// The canonical directory that the manifest's paths are relative to.
    root: String,
    file: String,
    environment: Variables,
}

impl LocalCompose {
    /// Opens `file`, which is relative to `root`.
    pub fn open_in(root: &Path, file: &str) -> Result<Self> {
        let root = fs::canonicalize(root)?.to_string_lossy().into_owned();
        let environment = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        Ok(Self { root, file: file.to_owned(), environment: environment.collect() })
    }

    /// If `file` is a symlink, the paths in it are relative to the link, as in Compose.
    pub fn open(file: &Path) -> Result<Self> {
        let file = std::path::absolute(file)?;
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        Self::open_in(file.parent().unwrap_or(&file), &name)
    }

    pub fn load(&self) -> Result<ComposeProject<'_>, ComposeError> {
        let host = ComposeHost { files: self, root: &self.root, environment: &self.environment };
        ComposeProject::load(host, &self.file)
    }

    /// Converts the project and prints its issues. Prints every mistake before it fails.
    pub fn convert(&self, options: ConvertOptions, terminal: &Terminal) -> Result<ComposeManifest> {
        let project = self.load().map_err(|error| vec![error]);
        let manifest = project.and_then(|project| synod_compose::convert(&project, options));
        let manifest = manifest.map_err(|errors| {
            errors.iter().for_each(|error| terminal.error(&error.to_string()));
            Failure::new(FailureKind::Usage, format!("{} is not valid [SYN-0001]", self.file))
        })?;
        let (refusals, notes): (Vec<_>, Vec<_>) =
            manifest.issues.iter().partition(|issue| issue.is_refusal);
        describe(&notes).for_each(|line| terminal.info(&format!("note: {line}")));
        describe(&refusals).for_each(|line| terminal.error(&format!("cannot run: {line}")));
        Ok(manifest)
    }

    /// Returns the manifest to run and its path. Fails if a service would run wrongly.
    pub(crate) fn manifest(
        &self,
        profiles: Option<&str>,
        terminal: &Terminal,
    ) -> Result<(String, PathBuf)> {
        let manifest =
            self.convert(ConvertOptions { profiles, keeps_inactive_profiles: false }, terminal)?;
        if manifest.issues.iter().any(|issue| issue.is_refusal) {
            let message = format!(
                "{} has settings that Synod cannot run; in an override file, `KEY: !reset null` \
                 removes a setting, and `scale: 0` a service [SYN-0001]",
                self.file
            );
            return Err(Failure::new(FailureKind::Usage, message).into());
        }
        Ok((manifest.text, Path::new(&self.root).join(&self.file)))
    }
}

impl ComposeFiles for LocalCompose {
    fn text(&self, path: &str) -> Option<String> {
        let path = Path::new(&self.root).join(path);
        // Reading a FIFO could block forever.
        fs::metadata(&path).ok().filter(|file| file.is_file() && file.len() <= FILE_LEN_MAX)?;
        synod_manifest::decode_text(&fs::read(path).ok()?).ok()
    }

    fn exists(&self, path: &str) -> bool {
        Path::new(&self.root).join(path).exists()
    }
}

pub fn is_compose_file(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "yaml" || extension == "yml")
}

/// Returns the name of the default compose file in `dir`.
pub fn find_in(dir: &Path) -> Option<&'static str> {
    FILE_NAMES.into_iter().find(|name| dir.join(name).is_file())
}

pub(crate) fn app_name(file: &Path) -> Option<String> {
    Some(synod_compose::dns_label(&LocalCompose::open(file).ok()?.load().ok()?.name))
}

/// Returns one line for each problem. Services share one through an anchor or `extends`.
fn describe(issues: &[&ComposeIssue]) -> impl Iterator<Item = String> {
    let mut groups: Vec<(Vec<&str>, String)> = Vec::new();
    for issue in issues {
        let text = format!("{}; {}", issue.problem, issue.remedy);
        match groups.iter_mut().find(|(_, other)| *other == text) {
            Some((subjects, _)) => subjects.push(&issue.subject),
            None => groups.push((vec![&issue.subject], text)),
        }
    }
    groups.into_iter().map(|(subjects, text)| format!("{}: {text}", subjects.join(", ")))
}
