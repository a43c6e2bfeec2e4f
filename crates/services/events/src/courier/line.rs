//! One subscription.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use synod_delivery::{
    AttemptOutcome, Checkpoint, Delivery, DeliveryAttempt, DeliveryInput, DeliveryLease,
    DeliveryOutputs, DeliveryPolicy, MatchedRecord, NextRead, OnDead,
};
use synod_spec::Subscription;
use synod_store::{Position, RecordsResponse, Revision};

use super::away::Away;
use super::desk::{Desk, Page};
use super::lent::{Borrowed, lent};
use super::pulls::{Ack, Acked, Acks, Pull, Pulls};
use super::saving::{Draft, Saved, Saving};
use crate::key::{attribute, key_of};
use crate::post::Reply;
use crate::scene::Scene;
use crate::staff::Staff;
use crate::stored::DeadLetter;
use crate::types::Types;

/// A checkpoint as the store has it.
#[derive(Clone, Debug)]
pub(crate) struct Stored {
    pub(crate) version: Revision,
    pub(crate) checkpoint: Checkpoint,
}

/// How a subscription stands.
#[derive(Clone, Debug)]
pub(crate) struct LineStatus {
    pub(crate) name: String,
    /// The types of events that it looks for, or is about to.
    pub(crate) on: Vec<String>,
    pub(crate) checkpoint: Checkpoint,
    /// Up to where events were looked at, and how many of them are not finished.
    pub(crate) read: Position,
    pub(crate) open: u64,
    /// Why nothing is sent now.
    pub(crate) waits: Option<String>,
    pub(crate) failure: Option<Failure>,
    /// The last failure of each unfinished event.
    pub(crate) failures: Arc<BTreeMap<Position, Failure>>,
    pub(crate) at_work: Vec<AtWork>,
}

/// An event that somebody has and has not answered yet. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AtWork {
    /// Where the event is.
    pub position: u64,
    /// The instances of which one has it, as far as that is known.
    pub by: Vec<String>,
    /// Since when.
    pub since_ms: u64,
    /// When it is tried again at the latest.
    pub until_ms: u64,
}

/// The last time that an event was not taken.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "DeliveryFailure"))]
pub struct Failure {
    /// Where the event is.
    pub position: u64,
    /// What the service said.
    pub reason: String,
    /// Counts the attempts since the daemon began, from 1.
    pub attempt: u32,
    /// When, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

pub(super) struct Line {
    name: Arc<str>,
    spec: Arc<Subscription>,
    types: Types,
    /// The attribute that has the keys.
    key: Option<String>,
    stored: Stored,
    delivery: Delivery,
    saving: Saving,
    /// Attempts that no answer has come for, and who may have them.
    on_their_way: BTreeMap<Position, (DeliveryAttempt, DeliveryLease)>,
    away: Away,
    borrowed: Borrowed,
    pulls: Pulls,
    /// Who serves it now, and whether that is somebody new.
    staff: Staff,
    is_renewed: bool,
    reading: Option<Page>,
    /// The same for what some keys lack.
    reading_again: Option<Page>,
    /// Nothing new is sent, since all begins anew once nothing is on its way: two deliveries of one event never
    /// overtake each other.
    pauses: bool,
    /// The subscription is there no longer: what is on its way is the last.
    retires: bool,
    failure: Option<Failure>,
    /// The last failure of each unfinished event.
    failures: Arc<BTreeMap<Position, Failure>>,
}

impl Line {
    pub(super) fn new(now_ms: u64, spec: &Subscription, stored: &Stored, scene: &Scene) -> Self {
        let Stored { checkpoint, .. } = stored;
        let (away, on_their_way) = Default::default();
        let lent = lent(checkpoint, now_ms, millis(spec.timeout));
        let (mut borrowed, mut pulls) = (Borrowed::default(), Pulls::default());
        match &spec.to {
            Some(_) => borrowed = Borrowed::new(lent),
            None => pulls = Pulls::new(lent),
        }
        borrowed.on_present(&scene.present);
        pulls.on_present(&scene.present);
        Self {
            name: spec.name.as_str().into(),
            types: Types::new(&spec.on),
            key: attribute(checkpoint, spec),
            delivery: Delivery::new(policy(spec), checkpoint.clone()),
            saving: Saving::new(stored),
            spec: Arc::new(spec.clone()),
            stored: stored.clone(),
            on_their_way,
            away,
            borrowed,
            pulls,
            staff: scene.staff_of(spec),
            is_renewed: false,
            reading: None,
            reading_again: None,
            pauses: false,
            retires: false,
            failure: None,
            failures: Arc::default(),
        }
    }

    /// Takes note of what the manifest and the store say now, and of who serves.
    pub(super) fn arrange(&mut self, spec: &Subscription, stored: &Stored, scene: &Scene) {
        if *self.spec != *spec {
            // What is sent to another address, or treated otherwise, goes on.
            self.pauses |= self.spec.on != spec.on || self.spec.to.is_some() != spec.to.is_some();
            if self.spec.to != spec.to {
                self.away.ask_now();
                self.is_renewed = true;
            }
            self.delivery.set_policy(policy(spec));
            self.spec = Arc::new(spec.clone());
        }
        let staff = scene.staff_of(spec);
        self.is_renewed |= staff.newest > self.staff.newest;
        self.staff = staff;
        self.borrowed.on_present(&scene.present);
        self.pulls.on_present(&scene.present);
        self.stored = stored.clone();
        // It was put back while something was on its way: two deliveries of one event never overtake each other.
        self.retires = false;
    }

    /// The subscription is there no longer, or not for the moment.
    pub(super) fn retire(&mut self) {
        if !self.retires {
            self.leave(true);
            self.retires = true;
        }
    }

    /// Whether it is there no longer.
    pub(super) fn retires(&self) -> bool {
        self.retires
    }

    /// Sends nothing new any more. Those who have events may go on with them.
    pub(super) fn leave(&mut self, goes_on: bool) {
        self.pauses = true;
        self.delivery.prepare_stop();
        let lent = self.lent().filter(|_| goes_on);
        let lent = lent.map(|(position, lent)| (position, lent.clone())).collect();
        self.saving.on_leave(self.delivery.read_position(), lent);
    }

    /// What others are at work on.
    fn lent(&self) -> impl Iterator<Item = (Position, &DeliveryLease)> {
        let posted = self.on_their_way.iter().map(|(position, (_, lent))| (*position, lent));
        posted.chain(self.borrowed.lent()).chain(self.pulls.lent())
    }

    /// Whether something is on its way, or has to be stored.
    pub(super) fn is_busy(&self) -> bool {
        !self.on_their_way.is_empty() || self.saving.is_busy()
    }

    /// The first event that may still be sent.
    pub(super) fn first_open(&self) -> Option<Position> {
        self.delivery.first_open()
    }

    /// Whether an event may still be sent.
    pub(super) fn is_open(&self, position: Position) -> bool {
        self.delivery.is_open(position)
    }

    /// Does what is due. Says when something will be.
    pub(super) fn turn(&mut self, now_ms: u64, desk: &mut Desk) -> Option<u64> {
        self.follow(now_ms, desk);
        if self.pauses {
            self.saving.unthrottle();
            return self.saving.turn(now_ms, &self.spec, &self.delivery, desk);
        }
        self.delivery.set_suspended(self.saving.is_backlogged());
        if std::mem::take(&mut self.is_renewed) {
            self.step(now_ms, DeliveryInput::SubscriberChanged, desk);
        }
        if self.delivery.next_timeout().is_some_and(|at_ms| at_ms <= now_ms) {
            self.step(now_ms, DeliveryInput::Timeout, desk);
        }
        if let Some(sent) = self.away.ask(now_ms) {
            self.post(now_ms, sent, desk);
        }
        while let Some(sent) = self.borrowed.over(now_ms) {
            self.send(now_ms, sent, desk);
        }
        while let Some((sent, reason)) = self.pulls.expired(now_ms) {
            self.on_answer(
                now_ms,
                sent,
                AttemptOutcome::Failed { retry_after: None },
                reason,
                desk,
            );
        }
        while let Some((pull, sent)) = self.pulls.serve(now_ms, millis(self.spec.timeout)) {
            desk.hand_out(&self.name, pull, sent);
        }
        let rests_until_ms = self.read(now_ms, desk);
        let saves_ms = self.saving.turn(now_ms, &self.spec, &self.delivery, desk);
        let due_ms = self.delivery.next_timeout();
        let borrowed_ms = self.borrowed.next().map(|(until_ms, _)| until_ms);
        let others = [self.away.asks_ms(), borrowed_ms, self.pulls.wakes_ms()];
        others.into_iter().chain([rests_until_ms, saves_ms, due_ms]).flatten().min()
    }

    /// Does what others have decided, if they have. Where they have moved the position, all begins anew.
    fn follow(&mut self, now_ms: u64, desk: &mut Desk) {
        if !self.saving.is_behind(self.stored.version) {
            return;
        }
        let Some(decisions) = self.saving.follow(&self.stored) else {
            self.pauses = true;
            return;
        };
        for decision in decisions {
            match decision {
                DeliveryInput::Skipped(position) if self.delivery.has_failed(position) => {
                    self.abandon(now_ms, position, desk);
                }
                decision => self.step(now_ms, decision, desk),
            }
        }
        if self.delivery.checkpoint() != self.stored.checkpoint {
            self.saving.on_difference();
        }
    }

    /// Drops a failing event that an operator skipped. The response to an attempt in flight is ignored.
    fn abandon(&mut self, now_ms: u64, position: Position, desk: &mut Desk) {
        self.on_their_way.remove(&position);
        self.borrowed.remove(position);
        self.pulls.remove(position);
        // The event may be the probe that the others wait for, so they probe again.
        for sent in self.away.on_present() {
            if sent.position != position && !self.pauses {
                self.post(now_ms, sent, desk);
            }
        }
        self.step(now_ms, DeliveryInput::Abandoned(position), desk);
    }

    /// Goes on from what the manifest and the store say now, if it has to and nothing is on its way.
    pub(super) fn begin_anew(&mut self) {
        let is_moved = self.saving.is_moved(&self.stored);
        // Told here, and not only in the turn that follows: nothing may come that would bring another one.
        self.pauses |= is_moved || (self.key != self.spec.key && !self.delivery.has_backlog());
        let is_busy = !self.on_their_way.is_empty() || self.saving.is_writing();
        if !self.pauses || self.retires || is_busy {
            return;
        }
        let mut checkpoint = self.delivery.checkpoint();
        if is_moved {
            checkpoint = self.stored.checkpoint.clone();
            self.saving.go_on_from(&self.stored);
        }
        self.types = Types::new(&self.spec.on);
        self.key = attribute(&checkpoint, &self.spec);
        self.delivery = Delivery::new(policy(&self.spec), checkpoint);
        Arc::make_mut(&mut self.failures).retain(|position, _| self.delivery.is_open(*position));
        self.away = Away::default();
        self.borrowed.begin_anew();
        self.pulls.begin_anew();
        (self.reading, self.reading_again, self.pauses) = (None, None, false);
    }

    /// Asks for the events that are wanted. Says when to ask again.
    fn read(&mut self, now_ms: u64, desk: &mut Desk) -> Option<u64> {
        let wanted = match self.delivery.next_read() {
            NextRead::After(after) => Some(Page { after, waits: true }),
            NextRead::At(positions) => {
                let after = Position::new(positions.first()?.get() - 1);
                Some(Page { after, waits: false })
            }
            NextRead::Nothing => None,
        };
        let lacked = self.delivery.next_backlog_read().map(|after| Page { after, waits: false });
        let mut rests_until_ms = None;
        for (reading, page) in [(&mut self.reading, wanted), (&mut self.reading_again, lacked)] {
            let Some(page) = page.filter(|page| *reading != Some(*page)) else { continue };
            match desk.read(now_ms, page) {
                Ok(()) => *reading = Some(page),
                Err(until_ms) => rests_until_ms = Some(until_ms),
            }
        }
        rests_until_ms
    }

    /// A page was read, or can't be.
    pub(super) fn on_read(
        &mut self,
        now_ms: u64,
        page: Page,
        found: Option<&RecordsResponse>,
        has_gap: bool,
        desk: &mut Desk,
    ) {
        let is_next = self.reading.take_if(|reading| *reading == page).is_some();
        let is_again = self.reading_again.take_if(|reading| *reading == page).is_some();
        let Some(found) = found.filter(|_| (is_next || is_again) && !self.pauses) else { return };
        let mut arrivals = Vec::new();
        for record in &found.records {
            // What was begun, or is tried again by somebody's decision, is finished also when its type left `on`.
            let is_begun = self.delivery.is_open(record.position);
            if !is_begun && !self.types.contain(&record.record.kind) {
                continue;
            }
            let Some(letter) = desk.letters.open(record) else { continue };
            let key = self.key.as_ref().map(|attribute| key_of(&letter.event, attribute));
            arrivals.push(MatchedRecord { position: record.position, key });
        }
        // Also when what was wanted is not kept any more.
        let to = if page.waits { found.next } else { found.next.max(page.after.next()) };
        if has_gap && let Some((first, last)) = self.missing(page, &arrivals, to) {
            self.on_removed(now_ms, first, last);
        }
        if is_again {
            let (after, arrivals) = (page.after, arrivals.clone());
            self.step(now_ms, DeliveryInput::BacklogRead { after, records: arrivals, to }, desk);
        }
        if is_next {
            self.step(now_ms, DeliveryInput::Read { records: arrivals, to }, desk);
        }
    }

    /// The first and the last event that was wanted of a page and is kept no longer.
    fn missing(
        &self,
        page: Page,
        arrivals: &[MatchedRecord],
        to: Position,
    ) -> Option<(Position, Position)> {
        let NextRead::At(positions) = self.delivery.next_read() else {
            return Some((page.after.next(), to));
        };
        let is_there = |one: &Position| arrivals.iter().any(|other| other.position == *one);
        // The page also passes the events that the subscription had not read yet.
        let unread = (self.delivery.read_position() < to)
            .then(|| [self.delivery.read_position().next(), to]);
        let open = positions.into_iter().filter(|one| *one <= to && !is_there(one));
        let mut missing = open.chain(unread.into_iter().flatten());
        let first = missing.next()?;
        Some((first, missing.next_back().unwrap_or(first)))
    }

    fn on_removed(&mut self, now_ms: u64, first: Position, last: Position) {
        // Events that were read ahead are found missing one by one; the first of a run is enough for the log.
        if first < last || self.saving.removed().is_none_or(|known| known.last.next() != first) {
            let subscription = &*self.name;
            tracing::warn!(subscription, %first, %last, "retention removed undelivered events");
        }
        self.saving.on_removed(now_ms, first, last);
    }

    pub(super) fn on_clock_jump(&mut self, ahead_ms: u64) {
        self.delivery.on_clock_jump(ahead_ms);
        self.pulls.on_clock_jump(ahead_ms);
        self.borrowed.on_clock_jump(ahead_ms);
        self.saving.on_difference();
    }

    pub(super) fn on_saved(&mut self, now_ms: u64, saved: Saved) {
        self.saving.on_saved(now_ms, saved);
    }

    pub(super) fn on_pull(&mut self, now_ms: u64, pull: Pull) {
        self.pulls.on_pull(now_ms, pull);
    }

    pub(super) fn on_acks(&mut self, now_ms: u64, acks: Acks, desk: &mut Desk) {
        if self.spec.to.is_some() && self.pulls.is_idle() {
            return;
        }
        let mut late = Vec::new();
        for (position, ack) in acks.acks {
            match self.pulls.on_ack(position, ack, acks.by.as_deref()) {
                Acked::Now(sent) => self.on_ack(now_ms, sent, ack, desk),
                Acked::Soon => {}
                // Nobody has had it since its lease ended.
                Acked::Another
                    if ack == Ack::Taken && self.delivery.is_awaiting_retry(position) =>
                {
                    self.saving.on_progress(position);
                    self.step(now_ms, DeliveryInput::LateAck(position), desk);
                }
                Acked::Another => late.push(position),
            }
        }
        let _ = acks.answer.send(late);
    }

    fn on_ack(&mut self, now_ms: u64, sent: DeliveryAttempt, ack: Ack, desk: &mut Desk) {
        let (answer, reason) = match ack {
            Ack::Failed => (AttemptOutcome::Failed { retry_after: None }, "failed"),
            Ack::Refused => (AttemptOutcome::Rejected, "refused"),
            Ack::Taken => (AttemptOutcome::Accepted, ""),
        };
        self.on_answer(now_ms, sent, answer, reason.to_owned(), desk);
    }

    /// Events that were to be pulled are not kept any more.
    pub(super) fn on_gone(&mut self, now_ms: u64, gone: Vec<Position>, desk: &mut Desk) {
        for position in gone {
            let Some(sent) = self.pulls.let_go(position) else { continue };
            self.on_removed(now_ms, position, position);
            self.on_answer(now_ms, sent, AttemptOutcome::Accepted, String::new(), desk);
        }
    }

    /// Offers the events again that did not fit into the response to a pull.
    pub(super) fn on_excess(&mut self, now_ms: u64, excess: Vec<DeliveryAttempt>, desk: &Desk) {
        for sent in excess {
            let Some(sent) = self.pulls.cancel(sent).filter(|_| !self.pauses) else { continue };
            if self.spec.to.is_some() {
                self.send(now_ms, sent, desk);
            } else {
                self.pulls.on_ready(sent);
            }
        }
    }

    /// A service answered, or could not.
    pub(super) fn on_reply(
        &mut self,
        now_ms: u64,
        sent: DeliveryAttempt,
        reply: &Reply,
        desk: &mut Desk,
    ) {
        let is_it = |(known, _): &(DeliveryAttempt, DeliveryLease)| *known == sent;
        if !self.on_their_way.get(&sent.position).is_some_and(is_it) {
            return;
        }
        self.on_their_way.remove(&sent.position);
        let Some(answer) = reply.answer() else {
            return self.away.on_absent(now_ms, sent, reply.reason());
        };
        if *reply == Reply::Gone {
            self.on_removed(now_ms, sent.position, sent.position);
        }
        // While nothing new is sent, they are left to whoever goes on.
        for sent in self.away.on_present().filter(|_| !self.pauses).collect::<Vec<_>>() {
            self.post(now_ms, sent, desk);
        }
        self.on_answer(now_ms, sent, answer, reply.reason(), desk);
    }

    fn on_answer(
        &mut self,
        now_ms: u64,
        sent: DeliveryAttempt,
        answer: AttemptOutcome,
        reason: String,
        desk: &mut Desk,
    ) {
        let DeliveryAttempt { position, attempt } = sent;
        self.saving.on_progress(position);
        if answer != AttemptOutcome::Accepted {
            tracing::debug!(subscription = &*self.name, %position, attempt, reason, "not taken");
            let failure = Failure { position: position.get(), reason, attempt, at_ms: now_ms };
            Arc::make_mut(&mut self.failures).insert(position, failure.clone());
            self.failure = Some(failure);
        }
        self.step(now_ms, DeliveryInput::AttemptEnded { sent, outcome: answer }, desk);
    }

    fn step(&mut self, now_ms: u64, input: DeliveryInput, desk: &mut Desk) {
        let may_finish = match input {
            DeliveryInput::Abandoned(at)
            | DeliveryInput::LateAck(at)
            | DeliveryInput::Skipped(at) => Some(at),
            DeliveryInput::AttemptEnded { sent, .. } => Some(sent.position),
            _ => None,
        };
        let DeliveryOutputs { send, dead } = self.delivery.step(now_ms, input);
        if let Some(position) = may_finish
            && self.failures.contains_key(&position)
            && !self.delivery.is_open(position)
        {
            Arc::make_mut(&mut self.failures).remove(&position);
        }
        for dead in dead {
            let failure = self.failure.clone().expect("it was not taken");
            tracing::warn!(
                subscription = &*self.name,
                position = %dead.position,
                reason = failure.reason,
                "an event is given up"
            );
            let letter = desk.letters.get(dead.position);
            let dead = DeadLetter {
                position: dead.position.get(),
                reason: failure.reason,
                attempts: failure.attempt,
                since_ms: dead.since_ms,
                at_ms: now_ms,
                event: RawValue::NULL.to_owned(),
            };
            self.saving.on_dead(Draft { dead, letter });
        }
        if self.pauses {
            return;
        }
        let mut done = Vec::new();
        for sent in send {
            // Who pulled an event before there was `to` keeps it.
            if self.spec.to.is_none() || self.pulls.has(sent.position) {
                done.extend(self.pulls.on_ready(sent).map(|ack| (sent, ack)));
            } else if !self.borrowed.holds(now_ms, sent) {
                self.send(now_ms, sent, desk);
            }
        }
        for (sent, ack) in done {
            self.on_ack(now_ms, sent, ack, desk);
        }
    }

    fn send(&mut self, now_ms: u64, sent: DeliveryAttempt, desk: &Desk) {
        if !self.away.holds(sent) {
            self.post(now_ms, sent, desk);
        }
    }

    fn post(&mut self, now_ms: u64, sent: DeliveryAttempt, desk: &Desk) {
        let until_ms = now_ms.saturating_add(millis(self.spec.timeout));
        let lent =
            DeliveryLease { since_ms: now_ms, until_ms, holders: Arc::clone(&self.staff.running) };
        self.on_their_way.insert(sent.position, (sent, lent));
        desk.post(&self.spec, &self.name, sent);
    }

    pub(super) fn status(&self) -> LineStatus {
        let removed = self.saving.removed();
        LineStatus {
            name: self.name.to_string(),
            on: self.spec.on.clone(),
            checkpoint: Checkpoint { removed, ..self.delivery.checkpoint() },
            read: self.delivery.read_position(),
            open: self.delivery.count_open(),
            waits: self.waits(),
            failure: self.failure.clone(),
            failures: Arc::clone(&self.failures),
            // What those had who have ended is about to be tried again.
            at_work: self.lent().filter(|(_, lent)| lent.until_ms > 0).map(at_work).collect(),
        }
    }

    /// Why nothing is sent now, or less than there is.
    fn waits(&self) -> Option<String> {
        if let Some((position, _)) = self.on_their_way.first_key_value().filter(|_| self.pauses) {
            return Some(format!(
                "what was changed holds once event {position} is answered, which is on its way"
            ));
        }
        if let Some(reason) = self.away.reason() {
            return Some(reason.clone());
        }
        if let Some((until_ms, position)) = self.borrowed.next() {
            let until =
                humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(until_ms));
            return Some(format!(
                "event {position} was sent before the daemon was restarted, and may still be in work: it is sent \
                 again at {until}, or when the service is restarted"
            ));
        }
        let is_full = self.key.is_some() && self.delivery.is_full();
        self.saving.trouble().or_else(|| is_full.then(full))
    }
}

fn at_work((position, lent): (Position, &DeliveryLease)) -> AtWork {
    let DeliveryLease { since_ms, until_ms, holders: by } = lent;
    let (position, by) = (position.get(), by.to_vec());
    AtWork { position, by, since_ms: *since_ms, until_ms: *until_ms }
}

fn full() -> String {
    "events of so many keys wait for others that no further ones are looked at".to_owned()
}

fn policy(spec: &Subscription) -> DeliveryPolicy {
    DeliveryPolicy {
        concurrency: usize::try_from(spec.concurrency).unwrap_or(usize::MAX),
        backoff_min: spec.backoff_min,
        backoff_max: spec.backoff_max,
        give_up: spec.give_up,
        on_dead: match spec.on_dead {
            synod_spec::OnDead::Continue => OnDead::Continue,
            synod_spec::OnDead::Hold => OnDead::Hold,
        },
        ..DeliveryPolicy::default()
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
