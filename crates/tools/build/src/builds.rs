//! Builds: run before anything starts, one at a time, and only when something changed.
//!
//! Whether to build is decided by the inputs: the command, and the size and time of change of
//! every file below the service's `dir`. Whether to restart is decided by the output: the bytes of
//! the files that `run` names. So touching a source builds again, but a build that makes the same
//! program restarts nothing.

mod build_dir;
mod ignore_rules;
mod inputs;
mod run;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use synod_base::Digest;
use synod_datadir::DataDir;
use synod_operation::{Failure, FailureKind, Interrupts, Reporter};
use synod_spec::{App, Service};
use synod_sys::lock::{Error as LockError, LockFile};

use crate::{program, sources};
use build_dir::{BuildDir, run_paths};
use inputs::InputExclusions;
pub use inputs::{FileStamps, changed};

/// How often to look whether another command has let go of a lock: a thread that waits for it could not be
/// given up.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BuildPolicy {
    Always,
    /// When an input changed, or a program is missing.
    IfChanged,
}

/// While this is kept, no other command builds or applies the same app.
#[derive(Debug)]
pub struct AppLock {
    /// Whether another command had the turn before. What was read before may be old by now.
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
        let records = data_dir.builds();
        data_dir.create()?;
        fs::create_dir_all(&records)
            .with_context(|| format!("cannot make {}", records.display()))?;
        let path = records.join(format!("{}.lock", app.name));
        Ok(match LockFile::acquire(&path) {
            Ok(lock) => Self { has_waited: false, _lock: lock },
            Err(_) => {
                Self { has_waited: true, _lock: lock(path, app, reporter, interrupts).await? }
            }
        })
    }
}

/// What was built. While this is kept, nobody else builds in the same places.
#[derive(Debug)]
pub struct BuildOutput {
    /// By service, a digest of the files that `run` names.
    pub programs: BTreeMap<String, String>,
    _locks: Vec<LockFile>,
}

/// Builds what needs it.
pub async fn build_all(
    app: &App,
    _app_lock: &AppLock,
    data_dir: &DataDir,
    policy: BuildPolicy,
    reporter: &dyn Reporter,
    interrupts: &mut Interrupts,
) -> Result<BuildOutput> {
    let (records, exclusions) = (data_dir.builds(), input_exclusions(app, data_dir));
    let build_dirs = BuildDir::all(app, &records, &exclusions);
    // By path, so that no two commands wait for each other.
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

/// By service that is built, a digest of the files that `run` names, as they are now.
///
/// It is part of what an app's jobs are known by, in stores of the first release, too. Where `run` names
/// data, which changes without being built, what was recorded stays; `sources` sees the program then.
pub fn digests(app: &App) -> Result<BTreeMap<String, String>> {
    let built = app.services.values().filter(|service| service.build.is_some());
    built
        .filter(|service| !sources::has_data_argument(service))
        .map(|service| Ok((service.name.clone(), digest_programs(service)?)))
        .collect()
}

/// What builds would find now.
#[derive(Debug, Default)]
pub struct BuildScan {
    /// Whether something is to be built that has not just failed.
    pub is_stale: bool,
    /// What it would be made from.
    pub files: FileStamps,
    /// The directories in which that is.
    pub dirs: BTreeSet<PathBuf>,
}

pub fn scan(app: &App, data_dir: &DataDir) -> BuildScan {
    let (records, exclusions) = (data_dir.builds(), input_exclusions(app, data_dir));
    let mut scan = BuildScan::default();
    for build_dir in BuildDir::all(app, &records, &exclusions) {
        let (is_stale, inputs) = build_dir.scan();
        scan.is_stale |= is_stale;
        scan.files.extend(inputs.files);
        scan.dirs.extend(inputs.dirs);
    }
    scan
}

/// What no build reads: the manifest, whose commands are known, and what belongs to services.
fn input_exclusions(app: &App, data_dir: &DataDir) -> InputExclusions {
    let mut paths = sources::data_directories(app, data_dir);
    paths.extend(app.services.values().flat_map(|service| service.env_files.iter().cloned()));
    paths.insert(app.path.clone());
    InputExclusions { paths, manifest_dir: app.path.parent().unwrap_or(&app.path).to_owned() }
}

/// The services that `up` would build, with their commands.
pub fn stale(app: &App, data_dir: &DataDir) -> Vec<(String, String)> {
    let (records, exclusions) = (data_dir.builds(), input_exclusions(app, data_dir));
    let build_dirs = BuildDir::all(app, &records, &exclusions);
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
                let message = "left while another command built; nothing was changed";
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
