//! Compares an app's subscriptions, schedules, sagas and event retention.

use std::collections::BTreeMap;

use synod_spec::{App, Retention, SagaSpec, Schedule, Subscription};

use crate::plan::{PlanChange, PlanRow, PlanTarget};

/// Returns a row for each subscription, schedule and saga, in that order and including unchanged
/// ones. A last row reports a change of retention.
pub(super) fn rows(new: &App, old: Option<&App>) -> Vec<PlanRow> {
    let old_subscriptions = old.map(|old| &old.subscriptions);
    let subscriptions = compare(&new.subscriptions, old_subscriptions, subscription_fields);
    let schedules = compare(&new.schedules, old.map(|old| &old.schedules), schedule_fields);
    let row = |target| move |(name, change)| PlanRow { target, name, change };
    let subscriptions = subscriptions.into_iter().map(row(PlanTarget::Subscription));
    let schedules = schedules.into_iter().map(row(PlanTarget::Schedule));
    let sagas = compare(&new.sagas, old.map(|old| &old.sagas), saga_fields);
    let sagas = sagas.into_iter().map(row(PlanTarget::Saga));
    let fields = old.map_or_else(Vec::new, |old| retention_fields(old.retention, new.retention));
    let change = PlanChange::Update { fields, restarts: false };
    let retention = PlanRow { target: PlanTarget::App, name: new.name.clone(), change };
    let is_changed = old.is_some_and(|old| old.retention != new.retention);
    let events = subscriptions.chain(schedules).chain(sagas);
    events.chain(is_changed.then_some(retention)).collect()
}

fn retention_fields(old: Retention, new: Retention) -> Vec<String> {
    let Retention { age, bytes, count } = old;
    let fields = [
        ("events.keep", age != new.age),
        ("events.keep_size", bytes != new.bytes),
        ("events.keep_count", count != new.count),
    ];
    fields.into_iter().filter(|(_, differs)| *differs).map(|(field, _)| field.to_owned()).collect()
}

/// Compares two values, and returns each field's name and whether it differs.
type CompareFields<T> = fn(&T, &T) -> Vec<(&'static str, bool)>;

fn compare<T: PartialEq>(
    new: &BTreeMap<String, T>,
    old: Option<&BTreeMap<String, T>>,
    fields: CompareFields<T>,
) -> BTreeMap<String, PlanChange> {
    let change = |name, new| match old.and_then(|old| old.get(name)) {
        None => PlanChange::Create,
        Some(old) if old == new => PlanChange::Unchanged,
        Some(old) => {
            let fields = fields(old, new).into_iter().filter(|(_, differs)| *differs);
            let fields = fields.map(|(field, _)| field.to_owned()).collect();
            PlanChange::Update { fields, restarts: false }
        }
    };
    let mut changes: BTreeMap<_, _> =
        new.iter().map(|(name, new)| (name.clone(), change(name, new))).collect();
    for name in old.into_iter().flat_map(BTreeMap::keys) {
        changes.entry(name.clone()).or_insert(PlanChange::Remove);
    }
    changes
}

fn subscription_fields(old: &Subscription, new: &Subscription) -> Vec<(&'static str, bool)> {
    let Subscription {
        name: _,
        on,
        to,
        key,
        from,
        timeout,
        backoff_min,
        backoff_max,
        give_up,
        on_dead,
        concurrency,
    } = old;
    vec![
        ("on", *on != new.on),
        ("to", *to != new.to),
        ("key", *key != new.key),
        ("from", *from != new.from),
        ("timeout", *timeout != new.timeout),
        ("backoff", (*backoff_min, *backoff_max) != (new.backoff_min, new.backoff_max)),
        ("give_up", *give_up != new.give_up),
        ("on_dead", *on_dead != new.on_dead),
        ("side_by_side", *concurrency != new.concurrency),
    ]
}

fn saga_fields(old: &SagaSpec, new: &SagaSpec) -> Vec<(&'static str, bool)> {
    let SagaSpec { name: _, on, deadline, steps } = old;
    vec![
        ("on", *on != new.on),
        ("deadline", *deadline != new.deadline),
        ("steps", *steps != new.steps),
    ]
}

fn schedule_fields(old: &Schedule, new: &Schedule) -> Vec<(&'static str, bool)> {
    let Schedule { name: _, cron, zone, event, overlap } = old;
    vec![
        ("cron", *cron != new.cron),
        ("zone", *zone != new.zone),
        ("event", *event != new.event),
        ("overlap", *overlap != new.overlap),
    ]
}
