//! Delivers the events of one app to those who subscribed to them.
//!
//! One task has all subscriptions of the app. Those that have come equally far share one read of the store, so at
//! the end of the events, where most are, a new event is read once. What a subscription gets next is decided by
//! `core/delivery`.

mod away;
mod copies;
mod desk;
mod lent;
mod line;
mod pulls;
mod saving;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use synod_controller::{RangeUpdate, RangeWatcher};
use synod_store::{EventKind, KeyRange};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};

pub use desk::Clock;
pub(crate) use desk::{Desk, Done};
pub use line::{AtWork, Failure};
pub(crate) use line::{LineStatus, Stored};
pub use pulls::{Ack, Pulled};
pub(crate) use pulls::{Acks, Pull};

use crate::scene::Scene;
use crate::stored::{SUBSCRIPTIONS, read_checkpoint};
use line::Line;

/// How long the end waits for services that have an event.
const FAREWELL: Duration = Duration::from_secs(4);
/// From one look to the next meanwhile.
const PAUSE: Duration = Duration::from_millis(10);
/// The clock may be set meanwhile.
const SLEEP_MAX_MS: u64 = 60_000;
/// A smaller difference between the wall clock and elapsed time is not a jump.
const JUMP_MIN_MS: u64 = 1000;

/// What others want of the task.
#[derive(Debug)]
pub(crate) enum Request {
    Ack(Acks),
    Pull(Pull),
    Status(tokio::sync::oneshot::Sender<Vec<LineStatus>>),
}

/// The task of one app.
pub(crate) struct Courier {
    desk: Desk,
    lines: BTreeMap<Arc<str>, Line>,
    /// The checkpoints in the store, by subscription.
    stored: BTreeMap<String, Stored>,
    /// The last reading of the clock, and when it was taken.
    last_reading: (u64, Instant),
}

impl Courier {
    pub(crate) fn new(desk: Desk) -> Self {
        let last_reading = ((desk.now_ms)(), Instant::now());
        Self { desk, lines: BTreeMap::new(), stored: BTreeMap::new(), last_reading }
    }

    /// Reads the clock, and notifies the subscriptions if it has jumped forward.
    fn now_ms(&mut self) -> u64 {
        let (now_ms, now) = ((self.desk.now_ms)(), Instant::now());
        let (last_ms, last) = std::mem::replace(&mut self.last_reading, (now_ms, now));
        let elapsed_ms = u64::try_from((now - last).as_millis()).unwrap_or(u64::MAX);
        let ahead_ms = now_ms.saturating_sub(last_ms).saturating_sub(elapsed_ms);
        if ahead_ms >= JUMP_MIN_MS {
            self.lines.values_mut().for_each(|line| line.on_clock_jump(ahead_ms));
        }
        now_ms
    }

    /// Delivers until `end` completes, and then until what is on its way has arrived. `end` says whether services go on
    /// with what they have.
    pub(crate) async fn run(
        mut self,
        mut scenes: watch::Receiver<Arc<Scene>>,
        mut requests: mpsc::Receiver<Request>,
        end: impl Future<Output = bool>,
    ) {
        let range = [KeyRange::prefix(SUBSCRIPTIONS)];
        let mut follow = RangeWatcher::new(Arc::clone(&self.desk.store), self.desk.keyspace, range);
        let mut scene = scenes.borrow_and_update().clone();
        self.desk.begin(&scene.app);
        let now_ms = Arc::clone(&self.desk.now_ms);
        tokio::pin!(end);
        // Who asks before waits until it is known where each subscription is.
        let mut has_begun = false;
        let goes_on = loop {
            let wakes_ms = self.turn();
            tokio::select! {
                biased;
                goes_on = &mut end => break goes_on,
                news = follow.next() => {
                    has_begun = true;
                    self.on_news(&news);
                    self.arrange(&scene);
                }
                Ok(()) = scenes.changed() => {
                    let before = std::mem::replace(&mut scene, scenes.borrow_and_update().clone());
                    if before.app != scene.app {
                        self.desk.begin(&scene.app);
                    }
                    self.arrange(&scene);
                }
                Some(request) = requests.recv(), if has_begun => self.on_request(request),
                Some(done) = self.desk.work.next() => self.on_done(done),
                () = sleep_until(wakes_ms, &now_ms) => {}
            }
        };
        self.leave(goes_on).await;
    }

    /// Does what is due. Returns when something will be.
    fn turn(&mut self) -> Option<u64> {
        let now_ms = self.now_ms();
        self.lines.retain(|_, line| !line.retires() || line.is_busy());
        let mut wakes_ms: Option<u64> = None;
        for line in self.lines.values_mut() {
            line.begin_anew();
            let line_ms = line.turn(now_ms, &mut self.desk);
            wakes_ms = wakes_ms.into_iter().chain(line_ms).min();
        }
        let Self { desk, lines, .. } = self;
        desk.letters.forget_before(lines.values().filter_map(Line::first_open).min());
        desk.letters.forget_others(|position| lines.values().any(|line| line.is_open(position)));
        wakes_ms
    }

    fn on_news(&mut self, news: &RangeUpdate) {
        if news.is_snapshot() {
            self.stored.clear();
        }
        for (kind, kv) in news.changes() {
            let key = kv.key.to_text_lossy();
            let Some(name) = key.strip_prefix(SUBSCRIPTIONS) else { continue };
            match (kind, read_checkpoint(kv)) {
                (EventKind::Delete, _) => drop(self.stored.remove(name)),
                (EventKind::Put, Ok(checkpoint)) => {
                    let stored = Stored { version: kv.mod_revision, checkpoint };
                    self.stored.insert(name.to_owned(), stored);
                }
                (EventKind::Put, Err(error)) => {
                    tracing::error!(%error, "a subscription is not served until it can be read");
                    self.stored.remove(name);
                }
            }
        }
    }

    /// Gives each subscription its line.
    fn arrange(&mut self, scene: &Scene) {
        let wanted = &scene.app.subscriptions;
        let gone = self.lines.iter_mut().filter(|(name, _)| !wanted.contains_key(&***name));
        gone.for_each(|(_, line)| line.retire());
        let now_ms = self.now_ms();
        for (name, spec) in wanted {
            let Some(stored) = self.stored.get(name) else { continue };
            match self.lines.get_mut(&**name) {
                Some(line) => line.arrange(spec, stored, scene),
                None => {
                    let line = Line::new(now_ms, spec, stored, scene);
                    self.lines.insert(name.as_str().into(), line);
                }
            }
        }
    }

    /// The line of a subscription that is served.
    fn line(&mut self, name: &str) -> Option<&mut Line> {
        self.lines.get_mut(name).filter(|line| !line.retires())
    }

    fn on_done(&mut self, done: Done) {
        let now_ms = self.now_ms();
        match done {
            Done::Answered { name, sent, reply } => {
                if let Some(line) = self.lines.get_mut(&*name) {
                    line.on_reply(now_ms, sent, &reply, &mut self.desk);
                }
            }
            // The news of the store bring their checkpoints.
            Done::Begun => {}
            Done::HandedOut { name, gone, excess } => {
                if let Some(line) = self.lines.get_mut(&*name) {
                    line.on_gone(now_ms, gone, &mut self.desk);
                    line.on_excess(now_ms, excess, &self.desk);
                }
            }
            Done::Read { page, found, has_gap } => {
                self.desk.on_read(now_ms, page, &found);
                for line in self.lines.values_mut() {
                    line.on_read(now_ms, page, found.as_ref().ok(), has_gap, &mut self.desk);
                }
            }
            Done::Saved { name, saved } => {
                if let Some(line) = self.lines.get_mut(&*name) {
                    line.on_saved(now_ms, saved);
                }
            }
        }
    }

    fn on_request(&mut self, request: Request) {
        let now_ms = self.now_ms();
        match request {
            Request::Ack(acks) => match self.lines.get_mut(&*acks.subscription) {
                Some(line) => line.on_acks(now_ms, acks, &mut self.desk),
                None => drop(acks),
            },
            Request::Pull(pull) => match self.line(&pull.subscription) {
                Some(line) => line.on_pull(now_ms, pull),
                None => drop(pull),
            },
            Request::Status(answer) => {
                let served = self.lines.values().filter(|line| !line.retires());
                let _ = answer.send(served.map(Line::status).collect());
            }
        }
    }

    /// Sends nothing new, waits a little for what is on its way, and stores how far it came.
    async fn leave(mut self, goes_on: bool) {
        let ends = Instant::now() + FAREWELL;
        self.lines.values_mut().for_each(|line| line.leave(goes_on));
        loop {
            let now_ms = self.now_ms();
            for line in self.lines.values_mut() {
                line.turn(now_ms, &mut self.desk);
            }
            if !self.lines.values().any(Line::is_busy) {
                return;
            }
            if ends <= Instant::now() {
                return;
            }
            // The store may be waiting for news, which end with this.
            if let Ok(Some(done)) = timeout(PAUSE, self.desk.work.next()).await {
                self.on_done(done);
            }
        }
    }
}

/// Waits until it is time, or for ever.
pub async fn sleep_until(wakes_ms: Option<u64>, now_ms: &Clock) {
    let Some(wakes_ms) = wakes_ms else { return std::future::pending().await };
    let left_ms = wakes_ms.saturating_sub(now_ms()).min(SLEEP_MAX_MS);
    sleep(Duration::from_millis(left_ms)).await;
}
