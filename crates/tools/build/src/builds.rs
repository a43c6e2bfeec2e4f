//! Runs stale builds, one at a time, before an app starts.
//!
//! The inputs decide whether to build: the command, and the size and mtime of every file under the
//! service's `dir`. The output decides whether to restart: the content of the files in `run`.
//! Touching a source therefore rebuilds, but an identical result restarts nothing.

mod build_dir;
mod ignore_rules;
pub mod images;
mod inputs;
mod run;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use synod_base::Digest;
use synod_datadir::DataDir;
use synod_operation::{Failure, FailureKind, Interrupts, Reporter};
use synod_spec::{App, Service, resolve_path};
use synod_sys::lock::{Error as LockError, LockFile};

pub use crate::sources::runs_stored_copy;
use crate::{program, sources};
use build_dir::{BuildDir, run_paths};
use inputs::InputExclusions;
pub use inputs::{FileStamps, changed};

/// Locks are polled, because a blocking wait could not be cancelled.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BuildPolicy {
    Always,
    /// Build if an input changed or a program is missing.
    IfChanged,
}

/// Prevents other commands from building or applying the same app.
#[derive(Debug)]
pub struct AppLock {
    /// Whether another command held the lock. If so, state read earlier may be stale.
    pub has_waited: bool,
    _lock: LockFile,
}

impl AppLock {
    pub async fn acquire(
        app: &App,
        data_dir: &DataDir,
        reporter: &dyn Reporter,
        interrupts: &mut Interrupts,
    ) -> Result<Self> {
        let records_dir = data_dir.builds();
        data_dir.create()?;
        fs::create_dir_all(&records_dir)
            .with_context(|| format!("cannot create {}", records_dir.display()))?;
        let path = records_dir.join(format!("{}.lock", app.name));
        Ok(match LockFile::acquire(&path) {
            Ok(lock) => Self { has_waited: false, _lock: lock },
            Err(_) => {
                Self { has_waited: true, _lock: lock(path, app, reporter, interrupts).await? }
            }
        })
    }
}

/// The result of an app's builds. Keeps their directories locked until dropped.
#[derive(Debug)]
pub struct BuildOutput {
    /// A digest of the files in each service's `run`.
    pub programs: BTreeMap<String, String>,
    _locks: Vec<LockFile>,
}

/// Runs the builds that `policy` selects.
pub async fn build_all(
    app: &App,
    _app_lock: &AppLock,
    data_dir: &DataDir,
    policy: BuildPolicy,
    reporter: &dyn Reporter,
    interrupts: &mut Interrupts,
) -> Result<BuildOutput> {
    let (records_dir, exclusions) = (data_dir.builds(), input_exclusions(app, data_dir));
    let build_dirs = BuildDir::all(app, &records_dir, &exclusions);
    // Lock in path order to avoid deadlocks.
    let paths = build_dirs.iter().map(BuildDir::lock_path);
    let mut locks = Vec::new();
    for path in paths {
        locks.push(lock(path, app, reporter, interrupts).await?);
    }
    for build_dir in &build_dirs {
        build_dir.build(policy, reporter, interrupts).await?;
    }
    Ok(BuildOutput { programs: digests(app)?, _locks: locks })
}

/// Returns a digest of the files in `run` for each service that has a build.
///
/// The digest is part of a job's version, also in stores of the first release. A service whose
/// `run` refers to a data file is omitted, because data changes without a build. It keeps its
/// recorded digest, and `sources` tracks its program.
pub fn digests(app: &App) -> Result<BTreeMap<String, String>> {
    let built = app.services.values().filter(|service| service.build.is_some());
    built
        .filter(|service| !runs_stored_copy(service) && !sources::has_data_argument(service))
        .map(|service| Ok((service.name.clone(), digest_programs(service)?)))
        .collect()
}

/// The current state of an app's build inputs.
#[derive(Debug, Default)]
pub struct BuildScan {
    /// Whether a build is out of date and has not already failed with these inputs.
    pub is_stale: bool,
    /// The input files.
    pub files: FileStamps,
    /// The directories that contain the inputs.
    pub dirs: BTreeSet<PathBuf>,
}

pub fn scan(app: &App, data_dir: &DataDir) -> BuildScan {
    let (records_dir, exclusions) = (data_dir.builds(), input_exclusions(app, data_dir));
    let mut scan = BuildScan::default();
    for build_dir in BuildDir::all(app, &records_dir, &exclusions) {
        let (is_stale, inputs) = build_dir.scan();
        scan.is_stale |= is_stale;
        scan.files.extend(inputs.files);
        scan.dirs.extend(inputs.dirs);
    }
    // While a build command fails, nothing can be packed, so its partial output is no change.
    scan.is_stale |= images::scan(app, data_dir, &mut scan) && stale(app, data_dir).is_empty();
    scan
}

/// Returns the paths that are never build inputs: the manifest, whose commands are tracked
/// separately, the services' data and env files, and the files of configurations and secrets that no
/// build command names.
fn input_exclusions(app: &App, data_dir: &DataDir) -> InputExclusions {
    let mut paths = sources::data_directories(app, data_dir);
    paths.extend(app.services.values().flat_map(|service| service.env_files.iter().cloned()));
    let files = app.config_and_secret_files().into_iter();
    paths.extend(files.filter(|file| !is_named_by_build(app, file)).cloned());
    paths.insert(app.path.clone());
    InputExclusions { paths, manifest_dir: app.path.parent().unwrap_or(&app.path).to_owned() }
}

fn is_named_by_build(app: &App, file: &Path) -> bool {
    app.services.values().any(|Service { build, dir, .. }| {
        let mut paths = build.iter().flat_map(|build| sources::script_paths(dir, &build.command));
        paths.any(|path| resolve_path(dir, &path.to_string_lossy()) == file)
    })
}

/// Returns the services that `up` would build, with their commands.
pub fn stale(app: &App, data_dir: &DataDir) -> Vec<(String, String)> {
    let (records_dir, exclusions) = (data_dir.builds(), input_exclusions(app, data_dir));
    let build_dirs = BuildDir::all(app, &records_dir, &exclusions);
    let stale = build_dirs.iter().flat_map(BuildDir::stale);
    stale.map(|(service, command)| (service.to_owned(), command.to_owned())).collect()
}

async fn lock(
    path: PathBuf,
    app: &App,
    reporter: &dyn Reporter,
    interrupts: &mut Interrupts,
) -> Result<LockFile> {
    let mut has_notified = false;
    loop {
        match LockFile::acquire(&path) {
            Ok(lock) => return Ok(lock),
            Err(LockError::Held { .. }) => {}
            Err(error) => return Err(error).context("cannot lock the builds"),
        }
        if !std::mem::replace(&mut has_notified, true) {
            reporter.message(&format!(
                "waiting for another command that builds or starts {}",
                app.name
            ));
        }
        tokio::select! {
            biased;
            () = interrupts.next() => {
                let message = "interrupted while waiting for another command's build; nothing was changed";
                return Err(Failure::new(FailureKind::Interrupted, message).into());
            }
            () = tokio::time::sleep(LOCK_POLL_INTERVAL) => {}
        }
    }
}

fn digest_programs(service: &Service) -> Result<String> {
    let mut digest = Digest::default();
    for path in run_paths(service) {
        if !path.is_file() {
            continue;
        }
        fs::File::open(&path)
            .and_then(|file| program::digest(&path, file, &mut digest))
            .with_context(|| format!("cannot read {}", path.display()))?;
    }
    Ok(digest.to_string())
}
