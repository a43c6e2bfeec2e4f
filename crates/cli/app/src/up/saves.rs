//! Restarts on save: an `up` that stays notices what changed, and does what a new `up` would do.

mod circles;
mod pace;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::future::pending;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use synod_build::builds::{self, BuildPolicy, FileStamps};
use synod_build::sources;
use synod_build::watcher::FileWatcher;
use synod_cli_session::{Session, manifest_file};
use synod_client::AdminClient;
use synod_jobs::{ApplyParams, Sources};
use synod_operation::{FailureKind, Interrupts, kind_of};
use synod_spec::App;
use synod_term::Tone;

use super::{UpArgs, apply};
use circles::Circles;
use pace::Pace;

/// How often a daemon that does not answer is asked again: nothing tells when it does.
const DAEMON_LOOK: Duration = Duration::from_secs(1);

/// The manifest and the files that it reads variables from, by path.
type Texts = BTreeMap<PathBuf, Option<Vec<u8>>>;

/// What there was before an `up` began to build.
pub(super) struct Before {
    texts: Texts,
    files: Option<FileStamps>,
}

impl Before {
    pub(super) fn new(session: &Session, args: &UpArgs, app: &App) -> Self {
        let files = args.watch.then(|| builds::scan(app, &session.data_dir).files);
        Self { texts: texts(args, app), files }
    }
}

/// What an `up` that stays has applied, and what tells it of more.
pub(super) struct Saves<'a> {
    session: &'a Session,
    args: &'a UpArgs,
    watcher: Option<FileWatcher>,
    app: App,
    sources: BTreeMap<String, Sources>,
    texts: Texts,
    /// Whether the manifest can be used. While it can't, as on a branch without one, nothing else matters.
    is_usable: bool,
    pace: Pace,
    /// How long the last change took to come.
    came_after: Duration,
    /// What builds found when they had nothing to do.
    built_from: Option<FileStamps>,
    /// The files for which something is to be built.
    reasons: Vec<PathBuf>,
    circles: Circles,
}

/// What a look at the files came to.
enum Look {
    Changed,
    /// Something is to be built, but not before its reasons have been left alone for so long.
    Rests(Duration),
    Same,
}

impl<'a> Saves<'a> {
    /// Without `--watch` only services that have a `watch` of their own are looked after.
    pub(super) fn new(
        session: &'a Session,
        args: &'a UpArgs,
        app: App,
        sources: BTreeMap<String, Sources>,
        before: Before,
    ) -> Self {
        let mut saves = Self {
            session,
            args,
            watcher: None,
            app,
            sources,
            texts: before.texts,
            is_usable: true,
            pace: Pace::default(),
            came_after: Duration::ZERO,
            built_from: before.files,
            reasons: Vec::new(),
            circles: Circles::default(),
        };
        let seen = saves.seen(&saves.app);
        if args.watch || !seen.services.is_empty() {
            saves.watcher = FileWatcher::new()
                .inspect_err(|error| session.terminal.say(&format!("warning: {error:#}")))
                .ok();
        }
        saves.sources.retain(|name, _| seen.services.contains_key(name));
        saves
    }

    /// Waits until something changed that the app depends on. The first time it looks at once, since something
    /// may have been saved since the app was applied.
    ///
    /// Cancel safety: nothing is lost.
    pub(super) async fn changed(&mut self) {
        tokio::time::sleep(self.pace.pause()).await;
        let begun = Instant::now();
        let mut came_after = None;
        let mut is_settled = false;
        while self.watcher.is_some() {
            let look = self.look();
            let Some(watcher) = &mut self.watcher else { break };
            if !matches!(look, Look::Same) {
                self.came_after = *came_after.get_or_insert_with(|| begun.elapsed());
            }
            match look {
                Look::Changed => {
                    if !is_settled {
                        watcher.settled().await;
                    }
                    return;
                }
                Look::Rests(rest) if watcher.is_quiet_for(rest).await => return,
                Look::Rests(_) => watcher.settled().await,
                Look::Same => {
                    came_after = None;
                    watcher.changed().await;
                }
            }
            is_settled = true;
        }
        pending::<()>().await;
    }

    fn look(&mut self) -> Look {
        let seen = self.seen(&self.app);
        let mut before = None;
        loop {
            let found = sources::find(&seen, &self.session.data_dir);
            let builds = builds::scan(&seen, &self.session.data_dir);
            let texts = texts(self.args, &self.app);
            let mut dirs = builds.dirs;
            dirs.extend(found.dirs);
            dirs.extend(texts.keys().filter_map(|path| path.parent()).map(Path::to_owned));
            if before.as_ref() == Some(&dirs) {
                let is_edited = found.sources != self.sources || texts != self.texts;
                if !self.is_usable && texts == self.texts {
                    return Look::Same;
                }
                return self.judge(builds.is_stale, builds.files, is_edited);
            }
            // What is saved between a look and its watch would be missed: so there is another look.
            if let Some(why) = self.watcher.as_mut().and_then(|one| one.watch(dirs.clone())) {
                let message = format!("warning: files are looked at every 2 seconds only: {why}");
                self.session.terminal.say(&message);
            }
            before = Some(dirs);
        }
    }

    fn judge(&mut self, is_stale: bool, files: FileStamps, is_edited: bool) -> Look {
        self.reasons.clear();
        if !is_stale {
            self.built_from = Some(files);
            return if is_edited { Look::Changed } else { Look::Same };
        }
        if let Some(before) = &self.built_from {
            self.reasons = builds::changed(before, &files);
        }
        match self.circles.rest(&self.reasons) {
            Some(rest) if !is_edited => Look::Rests(rest),
            _ => Look::Changed,
        }
    }

    /// Says what is built for, and whether that goes in circles.
    fn tell_reasons(&mut self) {
        let Some(first) = self.reasons.first() else { return };
        let terminal = self.session.terminal;
        let top = self.app.path.parent().unwrap_or(&self.app.path);
        let name = first.strip_prefix(top).unwrap_or(first).display();
        match self.reasons.len() - 1 {
            0 => terminal.say(&format!("{name} changed")),
            others => terminal.say(&format!("{name} and {others} more changed")),
        }
        if self.circles.on_build(&self.reasons, self.came_after) {
            terminal.say(&format!(
                "warning: {name} changes again and again, as if a service wrote it. Name it in `.gitignore`, \
                 or let the service write into its `data` directory; until then it is built for less and less \
                 often, and soon only when something else is saved"
            ));
        }
    }

    /// Brings the app to what is there now. Where that can't be, what runs goes on. Returns whether to go on
    /// watching: not after Ctrl-C.
    pub(super) async fn apply(&mut self, interrupts: &mut Interrupts) -> Result<bool> {
        let Session { data_dir, terminal } = self.session;
        let before = std::mem::replace(&mut self.texts, texts(self.args, &self.app));
        let read = self.read();
        self.is_usable = read.is_ok();
        let applied = match read {
            Ok(app) => {
                self.tell_reasons();
                self.app = app.clone();
                let seen = self.seen(&app);
                let (builds, sources) = Default::default();
                let (orphan_after_ms, force, on_save) = (None, false, true);
                let wanted = ApplyParams { app, builds, sources, orphan_after_ms, force, on_save };
                match builds::AppLock::acquire(&seen, data_dir, terminal, interrupts).await {
                    Ok(turn) => {
                        apply(self.session, wanted, &seen, turn, BuildPolicy::IfChanged, interrupts)
                            .await
                    }
                    Err(error) => Err(error),
                }
            }
            Err(error) => Err(error),
        };
        match applied {
            Ok(started) => {
                self.sources = started.sources;
                if self.pace.on_applied(self.came_after, started.was_there) {
                    terminal.say(
                        "warning: each restart is followed by the next, as if a service wrote the files that \
                         it is restarted for. Let it write into its `data` directory, or name in `watch` \
                         only what it reads; until then restarts come less often",
                    );
                }
            }
            Err(error) if kind_of(&error) == FailureKind::Interrupted => return Ok(false),
            Err(error) => {
                let head = terminal.paint(Tone::Bad, "error:");
                // Another command has taken it down.
                let is_gone = self.is_usable
                    && matches!(kind_of(&error), FailureKind::Conflict | FailureKind::NotFound);
                let left = if is_gone { "" } else { "\nwhat runs goes on as it was" };
                terminal.error(&format!("{head} {error:#}{left}"));
                if kind_of(&error) == FailureKind::Unreachable {
                    // What was saved is still to be applied.
                    self.texts = before;
                    return Ok(self.daemon_answers(interrupts).await);
                }
                self.sources = sources::find(&self.seen(&self.app), data_dir).sources;
            }
        }
        Ok(true)
    }

    /// Waits until the daemon answers again. Returns whether to go on watching: not after Ctrl-C.
    async fn daemon_answers(&self, interrupts: &mut Interrupts) -> bool {
        let client = AdminClient::new(&self.session.data_dir.socket());
        let answers = async {
            while !client.is_up().await {
                tokio::time::sleep(DAEMON_LOOK).await;
            }
        };
        tokio::select! {
            biased;
            () = interrupts.next() => false,
            () = answers => true,
        }
    }

    fn read(&self) -> Result<App> {
        let path = &self.app.path;
        if !path.exists() {
            bail!("{} is gone; it is applied again when it is back", path.display());
        }
        let app = manifest_file::read(&self.args.manifest, self.session)?;
        if app.name != self.app.name {
            bail!("the app has another name now, {}: call `up` anew", app.name);
        }
        Ok(app)
    }

    /// The part of the app that is looked after.
    fn seen(&self, app: &App) -> App {
        let mut seen = app.clone();
        if !self.args.watch {
            seen.services.retain(|_, service| !service.watch.is_empty());
        }
        seen
    }
}

/// The manifest and the files that it reads variables from, as they are now.
fn texts(args: &UpArgs, app: &App) -> Texts {
    if !args.watch {
        return Texts::new();
    }
    let env_files = app.services.values().flat_map(|service| &service.env_files);
    let dotenv = app.path.with_file_name(".env");
    let paths: BTreeSet<&PathBuf> = env_files.chain([&app.path, &dotenv]).collect();
    paths.into_iter().map(|path| (path.clone(), fs::read(path).ok())).collect()
}
