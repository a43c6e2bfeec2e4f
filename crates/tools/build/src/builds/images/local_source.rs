//! Images and artifacts that come from local files.
//!
//! A record holds the last result and a fingerprint of the files' metadata, so that an unchanged
//! `up` reads no content. It is only a cache: a missing or unreadable record repeats the work.

use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use synod_datadir::DataDir;
use synod_oci::{Digest, ImageReference};
use synod_spec::{App, Dockerfile, DockerfileBuild, ImageSource, Service};

use super::builder::{ImageBuild, used_images};
use super::dockerignore::DockerIgnore;
use super::{BuiltImages, VariableLookup};
use crate::builds::inputs::{FileStamp, FileStamps};
use crate::sources::data_directories;
use crate::sources::tree::redirected_outputs;

pub(super) struct LocalSource {
    pub(super) kind: SourceKind,
    pub(super) platform: Option<String>,
    /// The services that share the result; at least one.
    pub(super) services: Vec<String>,
    /// Identifies the source within its app and data directory.
    pub(super) id: String,
    pub(super) files: SourceFiles,
    records_dir: PathBuf,
}

#[derive(Clone, Debug)]
pub(super) enum SourceKind {
    Artifact(PathBuf),
    Dockerfile(DockerfileBuild),
    /// An archive or layout.
    Saved {
        path: PathBuf,
        tag: Option<String>,
    },
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct SourceRecord {
    /// The inputs of the last attempt.
    pub(super) inputs: InputFingerprint,
    pub(super) has_failed: bool,
    /// The result of the last successful attempt.
    pub(super) digest: Option<Digest>,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct InputFingerprint {
    files: String,
    settings: Option<Digest>,
}

impl LocalSource {
    /// Scans the sources of the services without a digest.
    pub(super) fn all(app: &App, data_dir: &DataDir) -> Vec<Self> {
        let mut sources: Vec<Self> = Vec::new();
        for service in app.services.values().filter(|it| it.digests().next().is_none()) {
            let Some(kind) = source_kind(service) else { continue };
            let platform = service.image().and_then(|image| image.platform.clone());
            let key = format!("{:?}", (data_dir.path(), &app.name, &kind, &platform));
            let id = Digest::of(key.as_bytes()).short().to_owned();
            let services = vec![service.name.clone()];
            if let Some(same) = sources.iter_mut().find(|source| source.id == id) {
                same.services.extend(services);
                continue;
            }
            let files = kind.scan(&data_directories(app, data_dir));
            sources.push(Self {
                kind,
                platform,
                services,
                id,
                files,
                records_dir: data_dir.builds(),
            });
        }
        sources
    }

    /// Like [`Self::all`], but a base image precedes its users.
    pub(super) fn in_build_order(
        app: &App,
        data_dir: &DataDir,
        variable: VariableLookup,
    ) -> Vec<Self> {
        let mut sources = Self::all(app, data_dir);
        for start in 0..sources.len() {
            let rest = &mut sources[start..];
            let next = rest.iter().position(|source| {
                let SourceKind::Dockerfile(build) = &source.kind else { return true };
                let used = used_images(build, &|name| variable(app, name));
                let others = rest.iter().filter(|other| other.id != source.id);
                !others.filter_map(Self::tag).any(|tag| used.contains(&tag))
            });
            rest[..=next.unwrap_or(0)].rotate_right(1);
        }
        sources
    }

    pub(super) fn tag(&self) -> Option<ImageReference> {
        let SourceKind::Dockerfile(build) = &self.kind else { return None };
        build.tag.as_ref()?.parse().ok()
    }

    pub(super) fn action(&self) -> &'static str {
        match self.kind {
            SourceKind::Artifact(_) => "pack the artifact",
            SourceKind::Dockerfile(_) => "build the image",
            SourceKind::Saved { .. } => "load the image",
        }
    }

    /// Gives the result to the source's services and tag.
    pub(super) fn assign(&self, app: &mut App, built: &mut BuiltImages, digest: &Digest) {
        built.extend(self.tag().map(|tag| (tag, Some(digest.clone()))));
        for service in app.services.values_mut().filter(|it| self.services.contains(&it.name)) {
            if let Some(artifact) = &mut service.artifact {
                artifact.digest = Some(digest.to_string());
            } else if let Some(image) = service.image_mut() {
                image.digest = Some(digest.to_string());
            }
        }
    }

    /// Returns the path of one of the source's files in the data directory.
    pub(super) fn path(&self, extension: &str) -> PathBuf {
        self.records_dir.join(format!("image-{}.{extension}", self.id))
    }

    pub(super) fn record(&self) -> SourceRecord {
        serde_json::from_slice(&fs::read(self.path("json")).unwrap_or_default()).unwrap_or_default()
    }

    /// Records an attempt, which counts as failed until it has a `result`.
    pub(super) fn write_record(
        &self,
        inputs: &InputFingerprint,
        result: Option<&Digest>,
    ) -> Result<()> {
        let digest = result.cloned().or_else(|| self.record().digest);
        let record = SourceRecord { inputs: inputs.clone(), has_failed: result.is_none(), digest };
        let path = self.path("json");
        fs::write(&path, serde_json::to_vec(&record)?)
            .with_context(|| format!("cannot write {}", path.display()))
    }

    pub(super) fn fingerprint(&self, build: Option<&ImageBuild<'_>>) -> InputFingerprint {
        InputFingerprint {
            files: self.files.digest.to_string(),
            settings: build.map(ImageBuild::fingerprint),
        }
    }

    /// Returns whether the files differ from those of the last attempt.
    pub(super) fn has_changed(&self) -> bool {
        self.record().inputs.files != self.files.digest.to_string()
    }
}

impl SourceKind {
    fn scan(&self, data_dirs: &BTreeSet<PathBuf>) -> SourceFiles {
        let mut files = SourceFiles::default();
        match self {
            SourceKind::Artifact(path) => {
                // A build tool may delete and recreate the directory.
                files.dirs.extend(path.parent().map(Path::to_owned));
                files.add_tree(path, &DockerIgnore::default(), &|_| false);
            }
            SourceKind::Dockerfile(build) => Self::scan_context(build, data_dirs, &mut files),
            SourceKind::Saved { path, .. } if path.is_dir() => {
                files.add_file(&path.join("index.json"));
            }
            SourceKind::Saved { path, .. } => files.add_file(path),
        }
        files
    }

    fn scan_context(
        build: &DockerfileBuild,
        data_dirs: &BTreeSet<PathBuf>,
        files: &mut SourceFiles,
    ) {
        let mut ignore_files = vec![build.context.join(".dockerignore")];
        if let Dockerfile::Path(path) = &build.dockerfile {
            files.add_file(path);
            ignore_files.insert(0, format!("{}.dockerignore", path.display()).into());
        }
        let rules = ignore_files.iter().find_map(|path| fs::read_to_string(path).ok());
        // Even `git status` writes to `.git`.
        let is_skipped = |path: &Path| path.ends_with(".git") || data_dirs.contains(path);
        files.add_tree(
            &build.context,
            &DockerIgnore::parse(&rules.unwrap_or_default()),
            &is_skipped,
        );
    }
}

fn source_kind(service: &Service) -> Option<SourceKind> {
    if let Some(artifact) = &service.artifact {
        return Some(SourceKind::Artifact(artifact.path.clone()));
    }
    match service.image()?.source.clone() {
        ImageSource::Archive(path) => Some(SourceKind::Saved { path, tag: None }),
        ImageSource::Dockerfile(build) => Some(SourceKind::Dockerfile(build)),
        ImageSource::Layout { path, tag } => Some(SourceKind::Saved { path, tag }),
        ImageSource::Reference(_) => None,
    }
}

#[derive(Default)]
pub(super) struct SourceFiles {
    pub(super) digest: synod_base::Digest,
    pub(super) stamps: FileStamps,
    pub(super) dirs: BTreeSet<PathBuf>,
}

impl SourceFiles {
    fn add_file(&mut self, path: &Path) {
        self.dirs.extend(path.parent().map(Path::to_owned));
        if let Ok(meta) = fs::metadata(path) {
            self.add_entry(path, &meta);
        }
    }

    /// Skips unreadable entries. The build or the packing reports them if it needs them.
    fn add_tree(&mut self, root: &Path, rules: &DockerIgnore, is_skipped: &dyn Fn(&Path) -> bool) {
        let outputs = redirected_outputs();
        let mut pending = vec![root.to_owned()];
        while let Some(dir) = pending.pop() {
            for entry in fs::read_dir(&dir).into_iter().flatten().flatten() {
                let (path, Ok(meta)) = (entry.path(), entry.metadata()) else { continue };
                if is_skipped(&path) || outputs.contains(&(meta.dev(), meta.ino())) {
                    continue;
                }
                let relative = path.strip_prefix(root).unwrap_or(&path);
                let is_included = !rules.excludes(relative);
                if is_included {
                    self.add_entry(&path, &meta);
                }
                if meta.is_dir() && (is_included || rules.may_include_below(relative)) {
                    pending.push(path);
                }
            }
            self.dirs.insert(dir);
        }
    }

    fn add_entry(&mut self, path: &Path, meta: &Metadata) {
        // A directory's times also change with its ignored files. A file's ctime reveals changes by
        // tools that preserve the mtime.
        let state =
            (!meta.is_dir()).then(|| (meta.ino(), meta.size(), meta.ctime(), meta.ctime_nsec()));
        self.digest.add(format!("{path:?} {} {state:?}", meta.mode()).as_bytes());
        if !meta.is_dir() {
            self.stamps.insert(path.to_owned(), FileStamp::from_metadata(meta));
        }
    }
}
