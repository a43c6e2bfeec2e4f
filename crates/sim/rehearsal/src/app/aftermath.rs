//! What the load leaves under way: sagas and deliveries. They are waited for, and those that can't end are findings.
//!
//! What fails counts only when it fails again while it is watched, so that a long back-off after a fault blames nobody.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result};
use synod_client::AdminClient;
use synod_events::{DeadLetter, DeliveryFailure, SubscriptionStatus};
use synod_operation::Interrupts;
use synod_sagas::{SagaView, StepView};
use synod_spec::{App, Listener, SagaAction, SagaStep};
use tokio::time::{Instant, sleep};

use super::relay;
use crate::Finding;

/// From one look to the next.
const LOOK: Duration = Duration::from_millis(100);
/// So many looks in a row find nothing at work: an event takes a moment to begin a saga, and an end to become an event.
const QUIET_LOOKS: u32 = 2;
/// The most sagas of one state that the API lists.
const SAGAS_MAX: usize = 1000;
/// A delivery that has failed so often is waited for no longer, as a saga is stuck then.
const ATTEMPTS_MAX: u32 = 10;

/// Watches the sagas and subscriptions of an app for a while.
pub struct Aftermath<'a> {
    app: &'a App,
    allowed: &'a [String],
    /// When watching begins and ends, in milliseconds since the Unix epoch.
    since_ms: u64,
    until_ms: u64,
    /// By saga and step, its attempts and the time of the next one when it was first seen.
    first: BTreeMap<(String, String), (u32, Option<u64>)>,
}

/// How things stand at one look.
#[derive(Debug, Default)]
pub struct Left {
    pub findings: Vec<Finding>,
    /// How many sagas and subscriptions have not ended and are no finding.
    open_sagas: usize,
    open_subscriptions: usize,
    /// Whether waiting may change something.
    is_busy: bool,
}

impl<'a> Aftermath<'a> {
    /// How things stand once nothing is at work any more, or after `patience`. `None` when the user ends it.
    pub async fn wait(
        app: &'a App,
        allowed: &'a [String],
        client: &AdminClient,
        wait_for_daemon: impl AsyncFn() -> Result<()>,
        patience: Duration,
        interrupts: &mut Interrupts,
    ) -> Result<Option<Left>> {
        let since_ms = u64::try_from(jiff::Timestamp::now().as_millisecond()).unwrap_or_default();
        let until_ms = since_ms.saturating_add(millis(patience));
        let mut aftermath = Self { app, allowed, since_ms, until_ms, first: BTreeMap::new() };
        tokio::select! {
            biased;
            () = interrupts.next() => Ok(None),
            left = aftermath.watch(client, wait_for_daemon, patience) => left.map(Some),
        }
    }

    async fn watch(
        &mut self,
        client: &AdminClient,
        wait_for_daemon: impl AsyncFn() -> Result<()>,
        patience: Duration,
    ) -> Result<Left> {
        let (began, mut quiet) = (Instant::now(), 0);
        loop {
            wait_for_daemon().await?;
            // A daemon or a member that was just killed answers at a later look.
            let left = self.look(client).await;
            quiet = if left.as_ref().is_ok_and(|left| !left.is_busy) { quiet + 1 } else { 0 };
            if quiet >= QUIET_LOOKS || began.elapsed() > patience {
                return left.context("it is not known how sagas and deliveries stand");
            }
            sleep(LOOK).await;
        }
    }

    async fn look(&mut self, client: &AdminClient) -> Result<Left> {
        let app = client.app(&self.app.name);
        let mut left = Left::default();
        for state in ["running", "stuck"] {
            let sagas = app.list_sagas_in_state(state, SAGAS_MAX).await?;
            sagas.iter().for_each(|saga| self.judge_saga(saga, &mut left));
        }
        for mut one in app.list_subscriptions().await?.subscriptions {
            if one.dead > 0 {
                // The first dead letter is reported instead of the last failure.
                let first = app.list_dead_letters(&one.name, 0).await?.dead.into_iter().next();
                one.failure =
                    first.map(|DeadLetter { position, reason, attempts, at_ms, .. }| {
                        DeliveryFailure { position, reason, attempt: attempts, at_ms }
                    });
            }
            self.judge_subscription(&one, &mut left);
        }
        Ok(left)
    }

    fn judge_saga(&mut self, saga: &SagaView, left: &mut Left) {
        let steps: Vec<&StepView> = saga.steps.iter().filter(|step| is_under_way(step)).collect();
        let failing: Vec<&StepView> =
            steps.iter().copied().filter(|step| self.has_failed_again(saga, step)).collect();
        // What is tried on may yet go well.
        let is_tried = steps.iter().any(|step| step.next_ms.is_some())
            || saga.why.as_ref().is_some_and(|why| why.contains("finds nobody"));
        let is_stuck = saga.state == "stuck" && (!is_tried || !failing.is_empty());
        // Undos that have not failed wait for that of a later nested saga, which is listed itself.
        let nested = steps
            .iter()
            .rposition(|step| step.state == "undoing" && step.action.starts_with("saga "));
        let goes_on = steps.iter().enumerate().any(|(place, step)| {
            let is_queued = step.next_ms.is_none() && nested.is_some_and(|nested| place < nested);
            !is_queued && self.goes_on(saga, step)
        });
        left.is_busy |= !is_stuck && (steps.is_empty() || goes_on);
        if !is_stuck && failing.is_empty() {
            left.open_sagas += 1;
            return;
        }
        let step = failing.iter().chain(&steps).copied().find(|step| step.reason.is_some());
        let why = match step.filter(|_| !is_stuck) {
            Some(StepView { name, state, reason, .. }) => {
                let what = if state == "undoing" { "undoing " } else { "" };
                format!("{what}{name} fails on: {}", reason.as_deref().unwrap_or_default())
            }
            None => saga.why.clone().unwrap_or_default(),
        };
        let why = with_real_name(&why, step.and_then(|step| self.called(saga, step)));
        let stuck = Finding::Stuck { saga: saga.saga.clone(), count: 1, id: saga.id.clone(), why };
        self.add(stuck, left);
    }

    fn has_failed_again(&mut self, saga: &SagaView, step: &StepView) -> bool {
        let key = (saga.id.clone(), step.name.clone());
        let (attempts, next_ms) = *self.first.entry(key).or_insert((step.attempts, step.next_ms));
        step.attempts > attempts && step.next_ms.is_some() && step.next_ms != next_ms
    }

    /// Whether a step may end while it is watched, without a person or an event.
    fn goes_on(&self, saga: &SagaView, step: &StepView) -> bool {
        let is_soon = |from_ms: u64, time| from_ms.saturating_add(millis(time)) < self.until_ms;
        let (verb, rest) = step.action.split_once(' ').unwrap_or_default();
        match verb {
            // A nested saga is listed itself.
            "saga" => false,
            _ if step.state != "running" => true,
            "approval:" | "wait" => false,
            // It is stuck when its time is over.
            "expect" => {
                let spec = self.app.sagas.get(&saga.saga);
                spec.is_some_and(|spec| is_soon(saga.started_ms, spec.deadline))
            }
            "sleep" => {
                humantime::parse_duration(rest).is_ok_and(|time| is_soon(step.since_ms, time))
            }
            _ => true,
        }
    }

    /// Whom the manifest names for what a step does now.
    fn called(&self, saga: &SagaView, step: &StepView) -> Option<&'a Listener> {
        let steps = &self.app.sagas.get(&saga.saga)?.steps;
        match steps.iter().find(|spec| spec.name == step.name)? {
            SagaStep { undo, .. } if step.state == "undoing" => undo.as_ref(),
            SagaStep { action: SagaAction::Call(to), .. } => Some(to),
            _ => None,
        }
    }

    fn judge_subscription(&self, one: &SubscriptionStatus, left: &mut Left) {
        let is_present = |failed: &&DeliveryFailure| {
            one.dead > 0 || one.position < failed.position && failed.at_ms > self.since_ms
        };
        let failed = one.failure.as_ref().filter(is_present);
        let fails_on = one.dead == 0 && failed.is_some_and(|failed| failed.attempt >= ATTEMPTS_MAX);
        let is_over = fails_on || !one.held.is_empty();
        // Nobody may be there to pull.
        left.is_busy |= !is_over && one.lag > 0 && (one.to.is_some() || !one.in_flight.is_empty());
        let Some(DeliveryFailure { position, reason, attempt, .. }) = failed else {
            left.open_subscriptions += usize::from(one.lag > 0);
            return;
        };
        let why = match one.dead {
            0 => format!("has failed {attempt} times to deliver event {position}: {reason}"),
            1 => format!("has a dead letter, event {position}: {reason}"),
            dead => format!("has {dead} dead letters, such as event {position}: {reason}"),
        };
        let to = self.app.subscriptions.get(&one.name).and_then(|spec| spec.to.as_ref());
        let (subscription, why) = (one.name.clone(), with_real_name(&why, to));
        self.add(Finding::Undelivered { subscription, why }, left);
    }

    /// Adds a finding that is not allowed. Sagas of one name are counted in the first one.
    fn add(&self, finding: Finding, left: &mut Left) {
        let name = allowance(&finding);
        if name.as_ref().is_some_and(|name| self.allowed.contains(name)) {
            return;
        }
        match left.findings.iter_mut().find(|known| allowance(known) == name) {
            Some(Finding::Stuck { count, .. }) => *count += 1,
            _ => left.findings.push(finding),
        }
    }
}

impl Left {
    /// What has not ended and is no finding, in words.
    pub fn open(&self) -> Option<String> {
        let counted = |count: usize, one: &str, many: &str| match count {
            0 => None,
            1 => Some(format!("1 {one}")),
            _ => Some(format!("{count} {many}")),
        };
        let sagas =
            counted(self.open_sagas, "saga that has not ended", "sagas that have not ended");
        let behind = counted(
            self.open_subscriptions,
            "subscription that is behind",
            "subscriptions that are behind",
        );
        sagas.into_iter().chain(behind).reduce(|sagas, behind| format!("{sagas}, and {behind}"))
    }
}

fn is_under_way(step: &StepView) -> bool {
    matches!(&*step.state, "ready" | "running" | "undoing")
}

/// What `--allow` calls a finding that may be meant.
pub fn allowance(finding: &Finding) -> Option<String> {
    match finding {
        Finding::Stuck { saga, .. } => Some(format!("saga.{saga}")),
        Finding::Undelivered { subscription, .. } => Some(format!("subscription.{subscription}")),
        _ => None,
    }
}

/// A reason with the service that was meant, where the daemon knows only the relay.
fn with_real_name(reason: &str, to: Option<&Listener>) -> String {
    let Some(Listener { service, .. }) = to else { return reason.to_owned() };
    let relay = relay::SERVICE;
    reason
        .replace(&format!("does {relay} take"), &format!("does {service} take"))
        .replace(&format!("instance of {relay} "), &format!("instance of {service} "))
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use serde_json::{Value, from_value, json};
    use synod_manifest::ManifestOptions;

    use super::*;

    /// Whether it is waited for after these looks at a saga's step or a subscription, and whether it is a finding.
    fn judged(looks: &[Value]) -> (bool, bool) {
        let manifest = "app = \"a\"\n[service.s]\nrun = \"s\"\n\
            [saga.x]\non = \"a.b\"\nexpect = [\"a.c\"]\nwithin = \"5s\"";
        let app =
            synod_manifest::parse(manifest, Path::new("/a/app.toml"), &ManifestOptions::default());
        let (app, first) = (&app.expect("a good manifest"), BTreeMap::new());
        let mut aftermath = Aftermath { app, allowed: &[], since_ms: 100, until_ms: 60_000, first };
        let mut left = Left::default();
        for look in looks {
            left = Left::default();
            let mut whole =
                json!({ "input": null, "definition": {}, "on": [], "open": 0, "held": [] });
            whole.as_object_mut().unwrap().extend(look.as_object().unwrap().clone());
            match from_value(whole.clone()) {
                Ok(saga) => aftermath.judge_saga(&saga, &mut left),
                Err(_) => {
                    aftermath.judge_subscription(&from_value(whole).unwrap(), &mut left);
                }
            }
        }
        (left.is_busy, !left.findings.is_empty())
    }

    fn saga(state: &str, action: &str, attempts: u32, next_ms: Option<u64>) -> Value {
        let step = json!({ "name": "s", "state": "running", "action": action, "attempts": attempts,
            "since_ms": 0, "next_ms": next_ms, "reason": "answered 500" });
        json!({ "id": "x.1", "saga": "x", "state": state, "begun_ms": 0, "steps": [step] })
    }

    #[test]
    fn a_saga_is_waited_for_while_it_can_go_on_by_itself() {
        for action in ["call s:/", "publish a.b", "sleep 2s", "expect a.c"] {
            assert_eq!(judged(&[saga("running", action, 0, None)]), (true, false), "{action}");
        }
        for action in ["approval: ok?", "wait for a.b", "sleep 1h", "saga y"] {
            assert_eq!(judged(&[saga("running", action, 0, None)]), (false, false), "{action}");
        }
    }

    #[test]
    fn undos_that_wait_for_a_nested_saga_are_not_waited_for() {
        let undoing = |actions: [&str; 2]| {
            let steps = actions.map(|action| {
                json!({ "name": action, "state": "undoing", "action": action, "attempts": 1, "since_ms": 0 })
            });
            json!({ "id": "x.1", "saga": "x", "state": "running", "begun_ms": 0, "steps": steps })
        };
        assert_eq!(judged(&[undoing(["call s:/", "saga y"])]), (false, false));
        assert_eq!(judged(&[undoing(["saga y", "call s:/"])]), (true, false));
    }

    #[test]
    fn a_saga_that_is_tried_on_counts_when_it_fails_again() {
        let failed = |state, times: u32| saga(state, "call s:/", times, Some(times.into()));
        assert_eq!(judged(&[failed("running", 1), failed("running", 1)]), (true, false));
        assert_eq!(judged(&[failed("running", 1), failed("running", 2)]), (true, true));
        assert_eq!(judged(&[failed("stuck", 10)]), (true, false));
        assert_eq!(judged(&[failed("stuck", 10), failed("stuck", 11)]), (false, true));
        assert_eq!(judged(&[saga("stuck", "call s:/", 1, None)]), (false, true));
    }

    #[test]
    fn a_delivery_counts_when_it_fails_after_the_faults() {
        let failed = |position: u64, attempt: u32, at_ms: u64| {
            let failure =
                json!({ "position": 5, "reason": "", "attempt": attempt, "at_ms": at_ms });
            json!({ "name": "m", "to": "s:/", "position": position, "lag": 5 - position, "dead": 0, "failure": failure })
        };
        assert_eq!(judged(&[failed(4, 1, 50)]), (true, false));
        assert_eq!(judged(&[failed(4, 2, 150)]), (true, true));
        assert_eq!(judged(&[failed(4, ATTEMPTS_MAX, 150)]), (false, true));
        assert_eq!(judged(&[failed(5, 2, 150)]), (false, false));
        let pulled = json!({ "name": "m", "position": 0, "lag": 5, "dead": 0 });
        assert_eq!(judged(&[pulled]), (false, false));
    }
}
