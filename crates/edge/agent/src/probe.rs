//! Asking an instance how it is.
//!
//! `start` must pass once before anything else is asked; an instance that does not pass it by its
//! deadline has failed. Then `ready` and `live` are asked side by side: the first decides whether
//! the instance takes requests, the second whether it goes on. One that is well is asked rarely, and at
//! once when somebody doubts it ([`Roster::doubt`]). All probing of an instance is one future,
//! [`Prober::run`], that lives in the instance's own task.

mod ask;
mod exec;
mod grpc;
mod mask;
mod roster;
mod waits;

use std::future::pending;
use std::net::IpAddr;
use std::time::Duration;

use synod_placement::ProbeFailure;
use synod_spec::{Health, Kind, Probe, ProbeAction};
use synod_sys::clock::now_ms;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

pub(crate) use ask::Target;
pub use roster::Roster;

use ask::Trouble;
use roster::Place;
use waits::{Taken, Waits};

/// How long an instance that never took a connection is merely starting. Later it may listen elsewhere, and
/// somebody should look.
const LISTENS_MAX: Duration = Duration::from_secs(10);
/// However many doubt an instance, it is asked no sooner after its last answer.
const DOUBT_PAUSE: Duration = Duration::from_millis(100);
/// A service that has no probe counts as ready once it has run for so long: most of what cannot
/// start ends sooner, and must not be taken for ready in between.
const UNPROBED_MIN: Duration = Duration::from_millis(500);
/// The other common reason why a program never listens.
const STDIN_HINT: &str = "; if it waits for the end of its standard input, set stdin = \"closed\"";

/// What the probes say of an instance.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Verdict {
    /// Whether it takes requests.
    pub(crate) ready: bool,
    /// Why it is not ready, or how a probe fails.
    pub(crate) reason: Option<String>,
    /// Why it has to be ended.
    pub(crate) failed: Option<String>,
    /// Where it takes connections, if it was reached.
    pub(crate) address: Option<IpAddr>,
    /// Whether it ever said anything.
    heard: bool,
}

/// What is known of an instance that was probed before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Before {
    /// Whether it was ready, and so has started.
    pub(crate) ready: bool,
}

pub(crate) struct Prober {
    kind: Kind,
    health: Health,
    target: Target,
    place: Place,
    verdict: watch::Sender<Verdict>,
    started: Instant,
}

impl Prober {
    /// Probes the instance at `target` as `health` says, and what they say. A task without probes
    /// takes no requests and is never ready.
    pub(crate) fn new(
        kind: Kind,
        health: Health,
        target: Target,
        before: Before,
        roster: &Roster,
    ) -> (Self, watch::Receiver<Verdict>) {
        let Before { ready } = before;
        let health = Health { start: health.start.filter(|_| !ready), ..health };
        let first = Verdict { ready, heard: ready, ..Verdict::default() };
        let (verdict, said) = watch::channel(first);
        let place =
            roster.enter(&target.app, (&target.service, target.directory), &target.instance);
        if ready {
            place.passed();
        }
        (Self { kind, health, target, place, verdict, started: Instant::now() }, said)
    }

    /// Asks until the instance has failed, and then does nothing. Never returns.
    pub(crate) async fn run(self) {
        if let Some(start) = &self.health.start
            && let Err(reason) = self.until_started(start).await
        {
            self.fail("start", &reason);
            return pending().await;
        }
        let ready = async {
            match &self.health.ready {
                Some(probe) => self.watch_ready(probe).await,
                None => self.assume_ready().await,
            }
        };
        let live = async {
            match &self.health.live {
                Some(probe) => self.watch_live(probe).await,
                None => pending::<()>().await,
            }
        };
        tokio::join!(ready, live);
    }

    async fn until_started(&self, probe: &Probe) -> Result<(), String> {
        let deadline = self.started + probe.grace;
        let mut last = "no answer yet".to_owned();
        let asking = async {
            let mut waits = Waits::new(probe.interval, probe.interval);
            while let Err(trouble) = self.ask(probe).await {
                last.clone_from(&trouble.text);
                self.say(|verdict| verdict.reason = self.reason("start", &trouble, verdict));
                sleep(waits.next(Taken::Not)).await;
            }
        };
        tokio::select! {
            biased;
            () = asking => Ok(()),
            () = sleep_until(deadline) => Err(format!("{last} (for {:?})", probe.grace)),
        }
    }

    async fn assume_ready(&self) {
        if self.kind == Kind::Service {
            if self.health.start.is_none() && !self.verdict.borrow().ready {
                let reason = format!("has no probe; ready once it has run for {UNPROBED_MIN:?}");
                self.say(|verdict| verdict.reason = Some(reason));
                let ran_ms = now_ms().saturating_sub(self.target.started_ms);
                sleep(UNPROBED_MIN.saturating_sub(Duration::from_millis(ran_ms))).await;
            }
            self.place.passed();
            self.say(|verdict| (verdict.ready, verdict.reason) = (true, None));
            self.locate().await;
        }
        pending::<()>().await;
    }

    /// For an instance that nobody asks by a connection: finds out where it takes them when one has failed.
    async fn locate(&self) {
        let mut doubts = self.place.doubts();
        while doubts.changed().await.is_ok() {
            let address = self.target.locate().await;
            self.say(|verdict| verdict.address = address.or(verdict.address));
            sleep(DOUBT_PAUSE).await;
        }
    }

    async fn watch_ready(&self, probe: &Probe) {
        let once = matches!(probe.action, ProbeAction::Log { .. });
        if once && self.verdict.borrow().ready {
            // It passed before a restart of ours, and the line may be gone from the log.
            return self.locate().await;
        }
        let mut waits = Waits::new(probe.interval, self.health.ready_interval());
        let mut doubts = self.place.doubts();
        let mut failures = 0;
        loop {
            doubts.mark_unchanged();
            let taken = match self.ask(probe).await {
                Ok(address) => {
                    failures = 0;
                    self.place.passed();
                    self.say(|verdict| {
                        (verdict.ready, verdict.reason, verdict.heard) = (true, None, true);
                        verdict.address = address.or(verdict.address);
                    });
                    if once {
                        return self.locate().await;
                    }
                    Taken::Well
                }
                Err(trouble) => {
                    failures += u32::from(self.counts(probe));
                    let is_lost = failures >= probe.failure_threshold;
                    let serves = is_lost && self.place.failed(trouble.failure);
                    self.say(|verdict| {
                        verdict.ready = if is_lost { serves } else { verdict.ready };
                        verdict.reason = self.reason("ready", &trouble, verdict);
                        verdict.heard |= trouble.failure == ProbeFailure::Unhealthy;
                    });
                    if self.verdict.borrow().ready { Taken::Slowly } else { Taken::Not }
                }
            };
            let wait = waits.next(taken);
            match taken {
                Taken::Well => until_doubted(wait, &mut doubts).await,
                Taken::Slowly | Taken::Not => sleep(wait).await,
            }
        }
    }

    async fn watch_live(&self, probe: &Probe) {
        let every = self.health.live_interval();
        let mut doubts = self.place.doubts();
        let mut failures = 0;
        loop {
            doubts.mark_unchanged();
            match self.ask(probe).await {
                Ok(_) => {
                    failures = 0;
                    until_doubted(every, &mut doubts).await;
                }
                Err(trouble) => {
                    failures += u32::from(self.counts(probe));
                    if failures >= probe.failure_threshold.max(1) {
                        self.fail("live", &trouble.text);
                        return pending().await;
                    }
                    sleep(probe.interval).await;
                }
            }
        }
    }

    fn counts(&self, probe: &Probe) -> bool {
        self.started.elapsed() >= probe.grace
    }

    /// Why it is not ready, if that is worth a word: that a server does not listen yet is not.
    fn reason(&self, role: &str, trouble: &Trouble, verdict: &Verdict) -> Option<String> {
        let Trouble { failure, text } = trouble;
        if *failure != ProbeFailure::Refused || verdict.heard {
            return Some(format!("{role}: {text}"));
        }
        let has_time = self.started.elapsed() < LISTENS_MAX;
        let stdin = if self.target.close_stdin { "" } else { STDIN_HINT };
        (!has_time).then(|| format!("{role}: {text}; a service finds its port in $PORT{stdin}"))
    }

    async fn ask(&self, probe: &Probe) -> Result<Option<IpAddr>, Trouble> {
        if let ProbeAction::Log { pattern } = &probe.action {
            // Waiting for a line has no timeout of its own.
            let question = self.target.question(&probe.action);
            self.say(|verdict| {
                if !verdict.ready {
                    verdict.reason = Some(format!("waits for {question}"));
                }
            });
            let printed = self.target.printed(pattern).await;
            return printed.map(|()| None).map_err(Trouble::unasked);
        }
        match tokio::time::timeout(probe.timeout, self.target.ask(&probe.action)).await {
            Ok(answer) => answer,
            Err(_) => {
                let question = self.target.question(&probe.action);
                let did_not = match probe.action {
                    ProbeAction::Exec { .. } => "did not end",
                    _ => "was not answered",
                };
                Err(Trouble::unasked(format!("{question} {did_not} within {:?}", probe.timeout)))
            }
        }
    }

    fn fail(&self, probe: &str, reason: &str) {
        self.say(|verdict| {
            verdict.ready = false;
            verdict.reason = Some(format!("{probe}: {reason}"));
            verdict.failed = Some(format!("{probe}: {reason}"));
        });
    }

    fn say(&self, change: impl FnOnce(&mut Verdict)) {
        self.verdict.send_if_modified(|verdict| {
            let before = verdict.clone();
            change(verdict);
            *verdict != before
        });
    }
}

/// Waits, but no longer than until somebody doubts that the instance is well.
async fn until_doubted(wait: Duration, doubts: &mut watch::Receiver<()>) {
    let least = DOUBT_PAUSE.min(wait);
    sleep(least).await;
    // Without anybody who could doubt, the time decides.
    let _ = tokio::time::timeout(wait - least, doubts.changed()).await;
}

/// A `traceparent` that is in no sample: else most of what services tell of traces would be about probes. Without
/// randomness it is not sound, and passed over.
fn untraced() -> String {
    let [trace, span] = [16, 8].map(|bytes| synod_sys::random::hex(bytes).unwrap_or_default());
    format!("00-{trace}-{span}-00")
}

#[cfg(test)]
mod tests;
