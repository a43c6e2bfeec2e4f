//! Resolves an app's images and artifacts to digests, by pulling, loading, building and packing.

mod builder;
mod dockerignore;
mod inherit;
mod local_source;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use synod_datadir::DataDir;
use synod_images::{ImageStore, ImageWriter};
use synod_oci::{Digest, ImageReference, Platform};
use synod_operation::{Failure, FailureKind, Interrupts, Reporter};
use synod_pull::{PullRequest, pull_all, run_blocking};
use synod_spec::{App, DockerfileBuild, ImageSource, Service};

use super::{AppLock, BuildPolicy, BuildScan, runs_stored_copy};
use builder::ImageBuild;
use local_source::{InputFingerprint, LocalSource, SourceKind};

pub struct ImageResolver<'a> {
    pub data_dir: &'a DataDir,
    pub build_policy: BuildPolicy,
    /// Whether to pull tags that the store already has, and the base images of Dockerfiles.
    pub always_pull: bool,
    /// Whether to keep the last archive of each Dockerfile, for [`push_sources`].
    pub keeps_archives: bool,
    /// Looks up the variables in build arguments.
    pub variable: VariableLookup,
    pub reporter: &'a dyn Reporter,
}

pub type VariableLookup = fn(&App, &str) -> Result<Option<String>>;

/// The images that the app builds, by `build.tag`. `None` means that a plan knows no digest.
type BuiltImages = BTreeMap<ImageReference, Option<Digest>>;

impl ImageResolver<'_> {
    /// Sets the missing digests of `app`, and the settings that services inherit from images.
    /// Nothing is pruned until the returned writer is dropped.
    pub async fn resolve(
        &self,
        app: &mut App,
        _app_lock: &AppLock,
        interrupts: &mut Interrupts,
    ) -> Result<Option<ImageWriter>> {
        if !app.services.values().any(runs_stored_copy) {
            return Ok(None);
        }
        let store = ImageStore::new(self.data_dir.images()).writer()?;
        let sources = LocalSource::in_build_order(app, self.data_dir, self.variable);
        // Record every attempt now, or `--watch` would repeat those that an error prevents.
        for source in sources.iter().filter(|source| source.has_changed()) {
            source.write_record(&source.fingerprint(None), None)?;
        }
        // Pull first, so that a wrong name fails before a long build.
        let mut built = built_images(app)?;
        let pulls = self.needed_pulls(app, &built, &store)?;
        if !pulls.is_empty() {
            interruptible(interrupts, pull_all(&store, &pulls, self.reporter)).await?;
        }
        for source in sources {
            let digest = self.resolve_local(app, &source, &built, &store, interrupts).await?;
            if let Some(tag) = source.tag() {
                store.set_tag(&tag.to_string(), &digest)?;
            }
            source.assign(app, &mut built, &digest);
        }
        finish(app, &built, &store)?;
        Ok(Some(store))
    }

    /// Sets the digests that are known without any work, and describes the remaining work.
    pub fn plan(&self, app: &mut App) -> Result<Vec<String>> {
        let store = ImageStore::new(self.data_dir.images());
        let mut built = built_images(app)?;
        let pulls = self.needed_pulls(app, &built, &store)?;
        let mut steps: Vec<_> =
            pulls.iter().map(|it| format!("pull {} first", it.reference)).collect();
        for source in LocalSource::in_build_order(app, self.data_dir, self.variable) {
            let inputs = source.fingerprint(self.image_build(app, &source, &built)?.as_ref());
            if self.reusable(&source, &inputs, &store).is_none() {
                let (action, names) = (source.action(), source.services.join(", "));
                steps.push(format!(
                    "{action} of {names} first, and replace it if the result changes"
                ));
            }
            if let Some(digest) = source.record().digest {
                source.assign(app, &mut built, &digest);
            }
        }
        finish(app, &built, &store)?;
        Ok(steps)
    }

    fn needed_pulls(
        &self,
        app: &App,
        built: &BuiltImages,
        store: &ImageStore,
    ) -> Result<Vec<PullRequest>> {
        let mut pulls = Vec::new();
        for service in app.services.values() {
            if let Some(request) = pull_request(service)?
                && !built.contains_key(&request.reference)
                && !pulls.contains(&request)
                && (self.always_pull || request.find(store)?.is_none())
            {
                pulls.push(request);
            }
        }
        Ok(pulls)
    }

    fn image_build<'a>(
        &self,
        app: &App,
        source: &'a LocalSource,
        built: &BuiltImages,
    ) -> Result<Option<ImageBuild<'a>>> {
        let SourceKind::Dockerfile(build) = &source.kind else { return Ok(None) };
        let build = ImageBuild::new(source, build, built, &|name| (self.variable)(app, name));
        build.map(Some).map_err(|error| invalid(&source.services[0], "build", &error))
    }

    /// Returns the last result of `source`, if it is up to date and still in the store.
    fn reusable(
        &self,
        source: &LocalSource,
        inputs: &InputFingerprint,
        store: &ImageStore,
    ) -> Option<Digest> {
        let record = source.record();
        let digest = record.digest.filter(|_| record.inputs == *inputs && !record.has_failed)?;
        let is_usable = match source.kind {
            SourceKind::Artifact(_) => store.artifact(&digest).is_ok(),
            SourceKind::Dockerfile(_) if self.always_pull => false,
            SourceKind::Dockerfile(_) if self.keeps_archives && !source.path("tar").exists() => {
                false
            }
            _ => store.image(&digest).is_ok(),
        };
        (is_usable && self.build_policy == BuildPolicy::IfChanged).then_some(digest)
    }

    async fn resolve_local(
        &self,
        app: &App,
        source: &LocalSource,
        built: &BuiltImages,
        store: &ImageWriter,
        interrupts: &mut Interrupts,
    ) -> Result<Digest> {
        let build = self.image_build(app, source, built)?;
        let inputs = source.fingerprint(build.as_ref());
        if let Some(digest) = self.reusable(source, &inputs, store) {
            return Ok(digest);
        }
        source.write_record(&inputs, None)?;
        let archive = match build {
            Some(build) => Some(build.run(app, self.always_pull, self.reporter, interrupts).await?),
            None => None,
        };
        let (store, kind) = (store.clone(), source.kind.clone());
        let platform = platform(&app.services[&source.services[0]])?;
        let archive_path = builder::archive_path(source);
        let add = run_blocking(move || match kind {
            SourceKind::Artifact(path) => Ok(store.pack_artifact(&path)?),
            SourceKind::Dockerfile(_) => load_one(&store, &archive_path, None, &platform),
            SourceKind::Saved { path, tag } => load_one(&store, &path, tag.as_deref(), &platform),
        });
        let context = || format!("cannot {} of {}", source.action(), source.services[0]);
        let digest = interruptible(interrupts, add).await?.with_context(context)?;
        if self.keeps_archives && archive.is_some() {
            fs::rename(builder::archive_path(source), source.path("tar")).with_context(context)?;
        }
        drop(archive);
        source.write_record(&inputs, Some(&digest))?;
        Ok(digest)
    }
}

/// Adds the files of Dockerfile builds, archives and artifacts to `scan`. Returns whether any has
/// changed since the last attempt.
pub(super) fn scan(app: &App, data_dir: &DataDir, scan: &mut BuildScan) -> bool {
    let mut has_changed = false;
    for source in LocalSource::all(app, data_dir) {
        has_changed |= source.has_changed();
        scan.files.extend(source.files.stamps);
        scan.dirs.extend(source.files.dirs);
    }
    has_changed
}

/// Returns the archive or layout from which each unresolved local image will be loaded, by service.
#[must_use]
pub fn push_sources(app: &App, data_dir: &DataDir) -> BTreeMap<String, PathBuf> {
    let mut paths = BTreeMap::new();
    for source in LocalSource::all(app, data_dir) {
        let path = match &source.kind {
            SourceKind::Artifact(_) => continue,
            SourceKind::Dockerfile(_) => source.path("tar"),
            SourceKind::Saved { path, .. } => path.clone(),
        };
        paths.extend(source.services.into_iter().map(|service| (service, path.clone())));
    }
    paths
}

/// Returns the Dockerfile build of a service.
#[must_use]
pub fn dockerfile_build(service: &Service) -> Option<&DockerfileBuild> {
    match &service.image()?.source {
        ImageSource::Dockerfile(build) => Some(build),
        _ => None,
    }
}

fn built_images(app: &App) -> Result<BuiltImages> {
    let mut built = BuiltImages::new();
    for service in app.services.values() {
        let Some(tag) = dockerfile_build(service).and_then(|it| it.tag.as_ref()) else { continue };
        let tag = tag.parse().map_err(|error| invalid(&service.name, "build.tag", &error))?;
        built.insert(tag, image_digest(service));
    }
    Ok(built)
}

/// Resolves image names, and applies the images' settings.
fn finish(app: &mut App, built: &BuiltImages, store: &ImageStore) -> Result<()> {
    for service in app.services.values_mut() {
        if let (Some(request), Some(image)) = (pull_request(service)?, service.image_mut()) {
            let digest =
                built.get(&request.reference).cloned().map_or_else(|| request.find(store), Ok)?;
            image.digest = digest.as_ref().map(Digest::to_string);
        }
        if let Some(image) = image_digest(service).and_then(|digest| store.image(&digest).ok()) {
            inherit::apply(service, &image.config)?;
        }
    }
    Ok(())
}

fn image_digest(service: &Service) -> Option<Digest> {
    service.image()?.digest.as_ref()?.parse().ok()
}

/// Returns the request for a service whose image is a name without a digest yet.
fn pull_request(service: &Service) -> Result<Option<PullRequest>> {
    let source = service.image().filter(|image| image.digest.is_none()).map(|image| &image.source);
    let Some(ImageSource::Reference(name)) = source else { return Ok(None) };
    let reference = name.parse().map_err(|error| invalid(&service.name, "image", &error))?;
    Ok(Some(PullRequest { reference, platform: platform(service)? }))
}

fn platform(service: &Service) -> Result<Platform> {
    let text = service.image().and_then(|image| image.platform.as_deref());
    Ok(text.map_or_else(|| Ok(Platform::host()), str::parse)?)
}

fn load_one(
    store: &ImageWriter,
    path: &Path,
    tag: Option<&str>,
    platform: &Platform,
) -> Result<Digest> {
    match &store.load(path, tag, platform)?[..] {
        [image] => Ok(image.digest.clone()),
        images => bail!(
            "{} holds {} images; write oci:PATH:TAG, or run `synod image load` and name one",
            path.display(),
            images.len()
        ),
    }
}

fn invalid(service: &str, key: &str, error: &dyn std::fmt::Display) -> anyhow::Error {
    Failure::new(FailureKind::Usage, format!("service.{service}.{key}: {error:#}")).into()
}

async fn interruptible<T>(
    interrupts: &mut Interrupts,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    tokio::select! {
        biased;
        () = interrupts.next() => {
            Err(Failure::new(FailureKind::Interrupted, "interrupted; nothing was changed").into())
        }
        result = work => result,
    }
}
