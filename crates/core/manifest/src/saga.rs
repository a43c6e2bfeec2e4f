//! Reads `[saga.<name>]`, and validates nested sagas.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use synod_spec::{Listener, SagaAction, SagaSpec, SagaStep};
use synod_text::{did_you_mean, format_duration};
use synod_toml::{TomlEntry, TomlNode};

use crate::defaults;
use crate::lifecycle::read_backoff;
use crate::name::{check_name, is_name};
use crate::outline::ManifestOutline;
use crate::reader::{ManifestReader, labeled_list};
use crate::section::{ManifestSection, SectionKeys};
use crate::subscription::{is_event_type, read_handler_endpoint};

pub(crate) const SAGA_KEYS: SectionKeys =
    SectionKeys { supported: &["deadline", "expect", "on", "steps", "within"], planned: &[] };
pub(crate) const STEP_KEYS: SectionKeys = SectionKeys {
    supported: &[
        "after", "approval", "call", "name", "pivot", "publish", "retry", "saga", "sleep",
        "timeout", "undo", "wait_for",
    ],
    planned: &["input"],
};

/// The action keys. A step has exactly one.
const ACTIONS: [&str; 6] = ["approval", "call", "publish", "saga", "sleep", "wait_for"];
const STEPS_MAX: usize = 50;

/// Keys that only a saga with `steps` may have.
const STEPS_ONLY_KEYS: [&str; 2] = ["deadline", "steps"];
const EXPECT_ONLY_KEYS: [&str; 1] = ["within"];
const PROMPT_LEN_MAX: usize = 500;

const STEPS_HELP: &str = "a list of steps: steps = [{ name = \"pay\", call = \"payment:/charges\", \
    undo = \"payment:/refunds\" }]";
const ACTION_HELP: &str = "call = \"payment:/charges\", publish = \"order.paid\", sleep = \"1h\", \
    wait_for = \"parcel.delivered\", approval = \"Refund it?\" or saga = \"refund\"";
const CALL_HELP: &str =
    "a service and the request path: call = \"payment:/charges\", or \"payment:PORT/charges\"";

pub(crate) fn read_saga(
    reader: &ManifestReader<'_>,
    outline: &ManifestOutline<'_>,
    entry: &TomlEntry,
) -> Option<SagaSpec> {
    let name_is_valid = check_name(reader, entry, "saga");
    let saga = read_saga_table(reader, outline, &entry.key, &entry.node)?;
    name_is_valid.then_some(saga)
}

/// Reads a saga's table, from a manifest or a request. Does not validate `name`.
pub(crate) fn read_saga_table(
    reader: &ManifestReader<'_>,
    outline: &ManifestOutline<'_>,
    name: &str,
    node: &TomlNode,
) -> Option<SagaSpec> {
    let section = ManifestSection::open(reader, node, &SAGA_KEYS)?;
    let expect = section.get("expect");
    let conflicting_keys = if expect.is_some() { &STEPS_ONLY_KEYS[..] } else { &EXPECT_ONLY_KEYS };
    for node in conflicting_keys.iter().filter_map(|key| section.get(key)) {
        let help = "a saga has `steps` and a `deadline`, or it expects events `within` a time";
        reader.report_help(node, "conflicts with the saga's other keys", help);
    }
    let on = match expect {
        Some(_) => section.require("on", "the event that starts the saga: on = \"order.placed\""),
        None => section.get("on"),
    };
    let on = on.map(|node| read_event_type(reader, node));
    let (time, steps) = match expect {
        Some(node) => (section.get("within"), read_expected(reader, node)),
        None => {
            let steps = section.require("steps", STEPS_HELP);
            (section.get("deadline"), steps.and_then(|node| read_steps(reader, outline, node)))
        }
    };
    let deadline = match time {
        Some(node) => reader.duration(node, defaults::SAGA_DEADLINE_RANGE),
        None if expect.is_some() => Some(defaults::SAGA_WITHIN),
        None => Some(defaults::SAGA_DEADLINE),
    };
    let on = if let Some(on) = on { Some(on?) } else { None };
    let (deadline, steps) = (deadline?, steps?);
    let total_sleep = longest_sleep(&steps);
    if total_sleep >= deadline {
        let (total_sleep, time) = (format_duration(total_sleep), format_duration(deadline));
        let message = format!("its steps sleep for {total_sleep}, but its deadline is {time}");
        let help = "allow more time to reach the pivot, or the end if there is no pivot: deadline = \
             \"1000h\"";
        reader.report_help(section.get("deadline").unwrap_or(node), message, help);
        return None;
    }
    Some(SagaSpec { name: name.to_owned(), on, deadline, steps })
}

/// Returns the longest total sleep along any chain of steps before the pivot.
fn longest_sleep(steps: &[SagaStep]) -> Duration {
    let mut finish_times: BTreeMap<&str, Duration> = BTreeMap::new();
    for step in steps.iter().take_while(|step| !step.is_pivot) {
        let start_time = step.after.iter().filter_map(|name| finish_times.get(name.as_str())).max();
        let sleep =
            if let SagaAction::Sleep(duration) = step.action { duration } else { Duration::ZERO };
        finish_times
            .insert(&step.name, start_time.copied().unwrap_or_default().saturating_add(sleep));
    }
    finish_times.into_values().max().unwrap_or_default()
}

/// Reads `expect`, and returns one step per event type.
fn read_expected(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<Vec<SagaStep>> {
    let nodes = reader.list(node)?;
    if nodes.is_empty() || nodes.len() > STEPS_MAX {
        let message = format!("must have 1 to {STEPS_MAX} types, found {}", nodes.len());
        let help = "the events that have to follow: expect = [\"order.paid\", \"order.shipped\"]";
        reader.report_help(node, message, help);
        return None;
    }
    let mut steps: Vec<SagaStep> = Vec::new();
    for node in nodes {
        let event_type = read_event_type(reader, node)?;
        if steps.iter().any(|step| step.name == event_type) {
            reader.report(node, format!("{event_type:?} is listed twice"));
            return None;
        }
        let (retry_min, retry_max) = defaults::SAGA_RETRY;
        steps.push(SagaStep {
            name: event_type.clone(),
            action: SagaAction::Expect(event_type),
            undo: None,
            after: Vec::new(),
            is_pivot: false,
            retry_min,
            retry_max,
            timeout: defaults::SAGA_TIMEOUT,
        });
    }
    Some(steps)
}

fn read_steps(
    reader: &ManifestReader<'_>,
    outline: &ManifestOutline<'_>,
    node: &TomlNode,
) -> Option<Vec<SagaStep>> {
    let nodes = reader.list(node)?;
    if nodes.is_empty() || nodes.len() > STEPS_MAX {
        let message = format!("must have 1 to {STEPS_MAX} steps, found {}", nodes.len());
        reader.report_help(node, message, STEPS_HELP);
        return None;
    }
    let mut steps: Vec<SagaStep> = Vec::new();
    for node in nodes {
        // Stop at the first error, because each step is validated against all earlier steps.
        steps.push(read_step(reader, outline, &steps, node)?);
    }
    Some(steps)
}

fn read_step(
    reader: &ManifestReader<'_>,
    outline: &ManifestOutline<'_>,
    earlier_steps: &[SagaStep],
    node: &TomlNode,
) -> Option<SagaStep> {
    let section = ManifestSection::open(reader, node, &STEP_KEYS)?;
    let name = section.require("name", "name the step: name = \"pay\"");
    let name = name.and_then(|node| read_step_name(reader, earlier_steps, node));
    let action = read_action(reader, outline, &section, node);
    let pivot = earlier_steps.iter().find(|step| step.is_pivot);
    let is_pivot = match section.get("pivot") {
        Some(node) => read_pivot(reader, pivot, node),
        None => Some(false),
    };
    let undo = match section.get("undo") {
        Some(node) => {
            let at_or_after_pivot = is_pivot == Some(true) || pivot.is_some();
            read_undo(reader, outline, action.as_ref(), at_or_after_pivot, node).map(Some)
        }
        None => Some(None),
    };
    let is_call = matches!(action, None | Some(SagaAction::Call(_)));
    let call_option = |key| {
        let node = section.get(key)?;
        if !is_call {
            reader.report(node, "applies only to a step with `call`");
        }
        Some(node)
    };
    let (min, max) = defaults::SAGA_RETRY;
    let retry = call_option("retry").map_or(Some((min, max)), |node| read_backoff(reader, node));
    let timeout = call_option("timeout").map_or(Some(defaults::SAGA_TIMEOUT), |node| {
        reader.duration(node, defaults::SAGA_TIMEOUT_RANGE)
    });
    let after = read_after(reader, earlier_steps, is_pivot == Some(true), section.get("after"));
    let (retry_min, retry_max) = retry?;
    Some(SagaStep {
        name: name?,
        action: action?,
        undo: undo?,
        after: after?,
        is_pivot: is_pivot?,
        retry_min,
        retry_max,
        timeout: timeout?,
    })
}

fn read_step_name(
    reader: &ManifestReader<'_>,
    earlier_steps: &[SagaStep],
    node: &TomlNode,
) -> Option<String> {
    let name = reader.string(node)?;
    if !is_name(&name) {
        let help = "lowercase letters, digits and hyphens, starting with a letter";
        reader.report_help(node, format!("{name:?} is not a step name"), help);
        return None;
    }
    if earlier_steps.iter().any(|step| step.name == name) {
        reader.report(node, format!("duplicate step name {name:?}"));
        return None;
    }
    Some(name)
}

fn read_action(
    reader: &ManifestReader<'_>,
    outline: &ManifestOutline<'_>,
    section: &ManifestSection<'_>,
    step: &TomlNode,
) -> Option<SagaAction> {
    let mut actions = ACTIONS.into_iter().filter_map(|key| Some((key, section.get(key)?)));
    let (Some((key, node)), None) = (actions.next(), actions.next()) else {
        reader.report_help(step, "a step must have exactly one action", ACTION_HELP);
        return None;
    };
    match key {
        "approval" => read_approval_prompt(reader, node).map(SagaAction::Approval),
        "call" => read_handler_endpoint(reader, outline, node, CALL_HELP).map(SagaAction::Call),
        "publish" => read_event_type(reader, node).map(SagaAction::Publish),
        "saga" => read_child_saga_name(reader, outline, node).map(SagaAction::Saga),
        "sleep" => reader.duration(node, defaults::SAGA_DEADLINE_RANGE).map(SagaAction::Sleep),
        _ => read_event_type(reader, node).map(SagaAction::WaitFor),
    }
}

fn read_approval_prompt(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<String> {
    let prompt = reader.string(node)?;
    if !prompt.trim().is_empty() && prompt.chars().count() <= PROMPT_LEN_MAX {
        return Some(prompt);
    }
    let message = format!("must have 1 to {PROMPT_LEN_MAX} characters");
    reader.report_help(node, message, "the prompt for the approver: approval = \"Refund it?\"");
    None
}

fn read_event_type(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<String> {
    let event_type = reader.string(node)?;
    if is_event_type(&event_type) {
        return Some(event_type);
    }
    let help = "one type, without a wildcard: \"order.paid\"";
    reader.report_help(node, format!("{event_type:?} is not a valid event type"), help);
    None
}

fn read_child_saga_name(
    reader: &ManifestReader<'_>,
    outline: &ManifestOutline<'_>,
    node: &TomlNode,
) -> Option<String> {
    let name = reader.string(node)?;
    if outline.sagas.contains(name.as_str()) {
        return Some(name);
    }
    let suggestion = did_you_mean(&name, outline.sagas.iter().copied());
    let help = labeled_list("the sagas are", &outline.sagas);
    reader.report_help(node, format!("there is no saga {name:?}{suggestion}"), help);
    None
}

fn read_pivot(
    reader: &ManifestReader<'_>,
    pivot: Option<&SagaStep>,
    node: &TomlNode,
) -> Option<bool> {
    let is_pivot = reader.boolean(node)?;
    match pivot.filter(|_| is_pivot) {
        None => Some(is_pivot),
        Some(SagaStep { name, .. }) => {
            let help = "a saga is never undone after its pivot, so a second pivot has no effect";
            reader.report_help(node, format!("step {name:?} is already the pivot"), help);
            None
        }
    }
}

fn read_undo(
    reader: &ManifestReader<'_>,
    outline: &ManifestOutline<'_>,
    action: Option<&SagaAction>,
    at_or_after_pivot: bool,
    node: &TomlNode,
) -> Option<Listener> {
    if at_or_after_pivot {
        let message = "the pivot and later steps are never undone";
        reader.report_help(node, message, "remove `undo`, or make a later step the pivot");
        return None;
    }
    if matches!(action, Some(SagaAction::Saga(_))) {
        reader.report_help(node, "a saga undoes its own steps", "remove `undo`");
        return None;
    }
    read_handler_endpoint(reader, outline, node, CALL_HELP)
}

/// Reads a step's dependencies, which default to the previous step. The pivot depends on all
/// earlier steps, and all later steps depend on the pivot.
fn read_after(
    reader: &ManifestReader<'_>,
    earlier_steps: &[SagaStep],
    is_pivot: bool,
    node: Option<&TomlNode>,
) -> Option<Vec<String>> {
    let names = || earlier_steps.iter().map(|step| step.name.clone());
    let mut after: Vec<String> = match node {
        None => names().next_back().into_iter().collect(),
        Some(node) => {
            let read_name = |node| read_earlier_step_name(reader, earlier_steps, node);
            reader.list(node)?.iter().map(read_name).collect::<Option<_>>()?
        }
    };
    if is_pivot {
        after = names().collect();
    }
    if let Some(pivot) = earlier_steps.iter().find(|step| step.is_pivot)
        && !after.contains(&pivot.name)
    {
        after.push(pivot.name.clone());
    }
    after.sort_unstable();
    after.dedup();
    Some(after)
}

fn read_earlier_step_name(
    reader: &ManifestReader<'_>,
    earlier_steps: &[SagaStep],
    node: &TomlNode,
) -> Option<String> {
    let name = reader.string(node)?;
    let names = || earlier_steps.iter().map(|step| step.name.as_str());
    if names().any(|item| item == name) {
        return Some(name);
    }
    let message = format!("no earlier step is named {name:?}{}", did_you_mean(&name, names()));
    reader.report_help(node, message, labeled_list("the earlier steps are", names()));
    None
}

/// Reports sagas that start each other in a cycle, through steps or events. Also reports steps that
/// could not be undone because their child saga has a pivot.
pub(crate) fn check_nested(
    reader: &ManifestReader<'_>,
    entries: &[TomlEntry],
    sagas: &BTreeMap<String, SagaSpec>,
) {
    for entry in entries {
        let Some(saga) = sagas.get(&entry.key) else { continue };
        if let Some(message) = nesting_error(saga, sagas) {
            reader.report(entry.node.get("steps").unwrap_or(&entry.node), message);
        } else if has_trigger_loop(saga, sagas) {
            let message = "the saga's events immediately start it again, in an infinite loop";
            let help = "publish another type, or have a service decide whether to continue";
            reader.report_help(entry.node.get("on").unwrap_or(&entry.node), message, help);
        }
    }
}

/// Returns whether a saga triggers itself through events, with no step that could end or delay the
/// loop.
fn has_trigger_loop(saga: &SagaSpec, sagas: &BTreeMap<String, SagaSpec>) -> bool {
    let (mut reachable_sagas, mut pending) = (BTreeSet::new(), vec![saga]);
    while let Some(current) = pending.pop() {
        pending.extend(
            triggered_sagas(current, sagas)
                .filter(|next| reachable_sagas.insert(next.name.as_str())),
        );
    }
    reachable_sagas.contains(saga.name.as_str())
}

/// Returns the sagas that `saga` triggers, provided that it and its descendants only publish or
/// start child sagas: any other step may end or delay a loop. A saga is never triggered by its own
/// events.
fn triggered_sagas<'s>(
    saga: &'s SagaSpec,
    sagas: &'s BTreeMap<String, SagaSpec>,
) -> impl Iterator<Item = &'s SagaSpec> {
    let saga_tree =
        with_descendants(&saga.name, sagas).into_iter().filter_map(|name| sagas.get(name));
    let mut saga_tree: Vec<&SagaSpec> = saga_tree.collect();
    let is_immediate =
        |step: &SagaStep| matches!(step.action, SagaAction::Publish(_) | SagaAction::Saga(_));
    if !saga_tree.iter().flat_map(|item| &item.steps).all(is_immediate) {
        saga_tree.clear();
    }
    sagas.values().filter(move |next| {
        let Some(on) = &next.on else { return false };
        let publishes_trigger =
            |step: &SagaStep| matches!(&step.action, SagaAction::Publish(event_type) if event_type == on);
        let mut others = saga_tree.iter().filter(|item| item.name != next.name);
        others.any(|item| on == "synod.saga.done" || item.steps.iter().any(publishes_trigger))
    })
}

/// Returns an error message if a step starts a child saga that is recursive or cannot be undone
/// when required.
pub(crate) fn nesting_error(saga: &SagaSpec, sagas: &BTreeMap<String, SagaSpec>) -> Option<String> {
    let pivot = saga.steps.iter().position(|step| step.is_pivot);
    saga.steps.iter().enumerate().find_map(|(index, SagaStep { name, action, .. })| {
        let SagaAction::Saga(child) = action else { return None };
        let saga_tree = with_descendants(child, sagas);
        if saga_tree.contains(saga.name.as_str()) {
            return Some(format!("step {name:?} starts saga {child:?}, which starts this one"));
        }
        let has_pivot = |name: &&str| {
            sagas.get(*name).is_some_and(|saga| saga.steps.iter().any(|step| step.is_pivot))
        };
        let needs_no_undo = pivot.is_some_and(|pivot| pivot <= index);
        (!needs_no_undo && saga_tree.iter().any(has_pivot)).then(|| {
            format!(
                "step {name:?} starts saga {child:?}, which can't be undone past its pivot: make \
                 the step the pivot"
            )
        })
    })
}

/// Returns the names of a saga and of all sagas nested in it.
fn with_descendants<'s>(name: &'s str, sagas: &'s BTreeMap<String, SagaSpec>) -> BTreeSet<&'s str> {
    let (mut saga_tree, mut pending) = (BTreeSet::new(), vec![name]);
    while let Some(name) = pending.pop() {
        if saga_tree.insert(name) {
            let steps = sagas.get(name).into_iter().flat_map(|saga| &saga.steps);
            pending.extend(steps.filter_map(|step| match &step.action {
                SagaAction::Saga(name) => Some(name.as_str()),
                _ => None,
            }));
        }
    }
    saga_tree
}
