//! Rebuilds and reapplies the app when files change while `synod up` runs in the foreground.

mod build_loop;
mod throttle;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::future::pending;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use synod_build::builds::{self, BuildPolicy, FileStamps};
use synod_build::sources;
use synod_build::watcher::FileWatcher;
use synod_cli_session::{CliSession, manifest_file};
use synod_document::CONTENT_BYTES_MAX;
use synod_jobs::Sources;
use synod_operation::{FailureKind, Interrupts, kind_of};
use synod_spec::App;
use synod_term::Tone;

use super::{AppliedApp, UpArgs, apply, read_request};
use crate::source_file;
use build_loop::BuildLoopDetector;
use throttle::ReloadThrottle;

/// The poll interval for an unreachable daemon.
const DAEMON_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The contents of the manifest and the files that it refers to, by path.
type ConfigContents = BTreeMap<PathBuf, Option<Vec<u8>>>;

/// The state of the files before the first build.
pub(super) struct FileBaseline {
    config: ConfigContents,
    files: Option<FileStamps>,
}

impl FileBaseline {
    pub(super) fn new(session: &CliSession, args: &UpArgs, app: &App) -> Self {
        let files = args.watch.then(|| builds::scan(app, &session.data_dir).files);
        Self { config: read_config(args, app), files }
    }
}

/// Watches an app's files, and compares them with the last applied state.
pub(super) struct AppReloader<'a> {
    session: &'a CliSession,
    args: &'a UpArgs,
    watcher: Option<FileWatcher>,
    app: App,
    sources: BTreeMap<String, Sources>,
    config: ConfigContents,
    /// While the manifest is invalid or missing, changes to other files are ignored.
    is_manifest_valid: bool,
    throttle: ReloadThrottle,
    /// The time spent waiting for the last change.
    change_interval: Duration,
    /// The build inputs at the last time that all builds were up to date.
    last_build_inputs: Option<FileStamps>,
    /// The changed files that trigger the next build.
    changed_files: Vec<PathBuf>,
    build_loop: BuildLoopDetector,
}

enum FileScan {
    Changed,
    /// A build is due once the files have been quiet for this long.
    Debounce(Duration),
    Unchanged,
}

impl<'a> AppReloader<'a> {
    /// Creates a reloader. Without `--watch`, it watches only configurations, secrets and
    /// services that set `watch`.
    pub(super) fn new(
        session: &'a CliSession,
        args: &'a UpArgs,
        app: App,
        sources: BTreeMap<String, Sources>,
        baseline: FileBaseline,
    ) -> Self {
        let mut reloader = Self {
            session,
            args,
            watcher: None,
            app,
            sources,
            config: baseline.config,
            is_manifest_valid: true,
            throttle: ReloadThrottle::default(),
            change_interval: Duration::ZERO,
            last_build_inputs: baseline.files,
            changed_files: Vec::new(),
            build_loop: BuildLoopDetector::default(),
        };
        let watched = reloader.watched_subset(&reloader.app);
        if args.watch || !watched.services.is_empty() || !reloader.config.is_empty() {
            reloader.watcher = FileWatcher::new()
                .inspect_err(|error| session.terminal.info(&format!("warning: {error:#}")))
                .ok();
        }
        reloader.sources.retain(|name, _| watched.services.contains_key(name));
        reloader
    }

    /// Waits until a file that the app depends on has changed. Scans first, to catch changes since
    /// the last apply.
    ///
    /// Cancel safety: no change is lost.
    pub(super) async fn changed(&mut self) {
        tokio::time::sleep(self.throttle.delay()).await;
        let started = Instant::now();
        let mut interval = None;
        let mut is_settled = false;
        while self.watcher.is_some() {
            let scan = self.scan();
            let Some(watcher) = &mut self.watcher else { break };
            if !matches!(scan, FileScan::Unchanged) {
                self.change_interval = *interval.get_or_insert_with(|| started.elapsed());
            }
            match scan {
                FileScan::Changed => {
                    if !is_settled {
                        watcher.settled().await;
                    }
                    return;
                }
                FileScan::Debounce(period) if watcher.is_quiet_for(period).await => return,
                FileScan::Debounce(_) => watcher.settled().await,
                FileScan::Unchanged => {
                    interval = None;
                    watcher.changed().await;
                }
            }
            is_settled = true;
        }
        pending::<()>().await;
    }

    fn scan(&mut self) -> FileScan {
        let watched = self.watched_subset(&self.app);
        let mut watched_dirs = None;
        loop {
            let source_scan = sources::find(&watched, &self.session.data_dir);
            let builds = builds::scan(&watched, &self.session.data_dir);
            let contents = read_config(self.args, &self.app);
            let mut dirs = builds.dirs;
            dirs.extend(source_scan.dirs);
            dirs.extend(contents.keys().filter_map(|path| path.parent()).map(Path::to_owned));
            if watched_dirs.as_ref() == Some(&dirs) {
                let is_edited = source_scan.sources != self.sources || contents != self.config;
                if !self.is_manifest_valid && contents == self.config {
                    return FileScan::Unchanged;
                }
                return self.classify(builds.is_stale, builds.files, is_edited);
            }
            // Scan again after adding watches, or a save between the scan and the watch would be
            // missed.
            if let Some(reason) =
                self.watcher.as_mut().and_then(|watcher| watcher.watch(dirs.clone()))
            {
                let message =
                    format!("warning: falling back to polling files every 2 seconds: {reason}");
                self.session.terminal.info(&message);
            }
            watched_dirs = Some(dirs);
        }
    }

    fn classify(&mut self, is_stale: bool, files: FileStamps, is_edited: bool) -> FileScan {
        self.changed_files.clear();
        if !is_stale {
            self.last_build_inputs = Some(files);
            return if is_edited { FileScan::Changed } else { FileScan::Unchanged };
        }
        if let Some(previous) = &self.last_build_inputs {
            self.changed_files = builds::changed(previous, &files);
        }
        match self.build_loop.quiet_period(&self.changed_files) {
            Some(period) if !is_edited => FileScan::Debounce(period),
            _ => FileScan::Changed,
        }
    }

    /// Prints the files that trigger the build, and warns about a build loop.
    fn report_changes(&mut self) {
        let Some(first) = self.changed_files.first() else { return };
        let terminal = self.session.terminal;
        let root = self.app.path.parent().unwrap_or(&self.app.path);
        let name = first.strip_prefix(root).unwrap_or(first).display();
        match self.changed_files.len() - 1 {
            0 => terminal.info(&format!("{name} changed")),
            others => terminal.info(&format!("{name} and {others} more changed")),
        }
        if self.build_loop.on_build(&self.changed_files, self.change_interval) {
            terminal.info(&format!(
                "warning: {name} keeps changing; a service may be writing it. Add it to \
                 `.gitignore`, or make the service write to its `data` directory; until then it \
                 triggers builds less and less often, and eventually not at all"
            ));
        }
    }

    /// Applies the current files. On failure, the app keeps running unchanged. Returns `false`
    /// after Ctrl-C.
    pub(super) async fn apply(&mut self, interrupts: &mut Interrupts) -> Result<bool> {
        let CliSession { data_dir, terminal } = self.session;
        let previous = std::mem::replace(&mut self.config, read_config(self.args, &self.app));
        let manifest = self.read_manifest();
        self.is_manifest_valid = manifest.is_ok();
        let applied = match manifest {
            Ok(app) => {
                self.report_changes();
                self.app = app.clone();
                self.apply_app(app, interrupts).await
            }
            Err(error) => Err(error),
        };
        match applied {
            Ok(applied_app) => {
                self.sources = applied_app.sources;
                if self.throttle.on_applied(self.change_interval, applied_app.is_unchanged) {
                    terminal.info(
                        "warning: restart loop detected; a service may be writing its own \
                         watched files. Make it write to its `data` directory, or list only its \
                         inputs in `watch`; until then restarts are delayed",
                    );
                }
            }
            Err(error) if kind_of(&error) == FailureKind::Interrupted => return Ok(false),
            Err(error) => {
                let label = terminal.paint(Tone::Error, "error:");
                // Another command has stopped the app.
                let is_gone = self.is_manifest_valid
                    && matches!(kind_of(&error), FailureKind::Conflict | FailureKind::NotFound);
                let hint = if is_gone { "" } else { "\nthe app keeps running unchanged" };
                terminal.error(&format!("{label} {error:#}{hint}"));
                if kind_of(&error) == FailureKind::Unreachable {
                    // Restore the remembered config contents, so that the next scan finds the
                    // change again and retries it.
                    self.config = previous;
                    return Ok(self.wait_for_daemon(interrupts).await);
                }
                self.sources = sources::find(&self.watched_subset(&self.app), data_dir).sources;
            }
        }
        Ok(true)
    }

    async fn apply_app(&self, app: App, interrupts: &mut Interrupts) -> Result<AppliedApp> {
        let CliSession { data_dir, terminal } = self.session;
        let watched = self.watched_subset(&app);
        let build_lock = builds::AppLock::acquire(&watched, data_dir, terminal, interrupts).await?;
        let mut request = read_request(self.session, app)?;
        request.apply.on_save = true;
        apply(
            self.session,
            request,
            &watched,
            build_lock,
            BuildPolicy::IfChanged.into(),
            interrupts,
        )
        .await
    }

    /// Waits until the daemon responds again. Returns `false` after Ctrl-C.
    async fn wait_for_daemon(&self, interrupts: &mut Interrupts) -> bool {
        let client = self.session.data_dir.client();
        let is_up = async {
            while !client.is_up().await {
                tokio::time::sleep(DAEMON_POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = interrupts.next() => false,
            () = is_up => true,
        }
    }

    fn read_manifest(&self) -> Result<App> {
        let path = &self.app.path;
        if !path.exists() {
            bail!("{} is gone; it will be applied when it reappears", path.display());
        }
        let app = manifest_file::read(&self.args.manifest, self.session)?;
        if app.name != self.app.name {
            bail!("the app was renamed to {}: run `synod up` again", app.name);
        }
        Ok(app)
    }

    /// Returns `app` with only its watched services.
    fn watched_subset(&self, app: &App) -> App {
        let mut watched = app.clone();
        if !self.args.watch {
            watched.services.retain(|_, service| !service.watch.is_empty());
        }
        watched
    }
}

/// Reads the files of configurations and secrets and, with `--watch`, the manifest and its env files.
fn read_config(args: &UpArgs, app: &App) -> ConfigContents {
    let read = |path: &PathBuf| (path.clone(), source_file::read(path, CONTENT_BYTES_MAX).ok());
    let versioned = app.config_and_secret_files().into_iter().map(read);
    if !args.watch {
        return versioned.collect();
    }
    let env_files = app.services.values().flat_map(|service| &service.env_files);
    let dotenv = app.path.with_file_name(".env");
    let paths: BTreeSet<&PathBuf> = env_files.chain([&app.path, &dotenv]).collect();
    paths.into_iter().map(|path| (path.clone(), fs::read(path).ok())).chain(versioned).collect()
}
