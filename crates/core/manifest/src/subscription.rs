//! Reads `[subscription.<name>]`.

use std::time::Duration;

use synod_spec::{Kind, Listener, OnDead, Protocol, StartAt, Subscription};
use synod_text::did_you_mean;
use synod_toml::{NodeValue, TomlEntry, TomlNode};

use crate::defaults;
use crate::lifecycle::read_backoff;
use crate::name::check_name;
use crate::outline::ManifestOutline;
use crate::path::is_request_path;
use crate::reader::ManifestReader;
use crate::section::{ManifestSection, SectionKeys};

pub(crate) const SUBSCRIPTION_KEYS: SectionKeys = SectionKeys {
    supported: &[
        "backoff",
        "concurrency",
        "from",
        "give_up",
        "key",
        "on",
        "on_dead",
        "timeout",
        "to",
    ],
    planned: &["filter", "schema"],
};

/// Keeps event matching cheap.
const TYPES_MAX: usize = 100;

pub(crate) fn read_subscription(
    reader: &ManifestReader<'_>,
    outline: &ManifestOutline<'_>,
    entry: &TomlEntry,
) -> Option<Subscription> {
    let name_is_valid = check_name(reader, entry, "subscription");
    let section = ManifestSection::open(reader, &entry.node, &SUBSCRIPTION_KEYS)?;
    let on = section.require("on", ON_HELP).and_then(|node| read_event_patterns(reader, node));
    let to = read_optional(section.get("to"), |node| {
        read_handler_endpoint(reader, outline, node, TO_HELP)
    });
    let key = read_optional(section.get("key"), |node| read_key(reader, node));
    let from = match section.get("from") {
        Some(node) => read_choice(reader, node, "start position", &FROM_CHOICES),
        None => Some(StartAt::Now),
    };
    let on_dead = match section.get("on_dead") {
        Some(node) => read_on_dead(reader, node),
        None => Some(OnDead::Continue),
    };
    let (min, max) = defaults::SUBSCRIPTION_BACKOFF;
    let backoff =
        section.get("backoff").map_or(Some((min, max)), |node| read_backoff(reader, node));
    let duration = |key, range, default: Duration| {
        section.get(key).map_or(Some(default), |node| reader.duration(node, range))
    };
    let timeout =
        duration("timeout", defaults::SUBSCRIPTION_TIMEOUT_RANGE, defaults::SUBSCRIPTION_TIMEOUT);
    let give_up = duration("give_up", defaults::GIVE_UP_RANGE, defaults::GIVE_UP);
    let concurrency = match section.get("concurrency") {
        Some(node) if section.get("key").is_none() => {
            let message = "requires key; without it, events are delivered one at a time";
            reader.report_help(node, message, KEY_HELP);
            None
        }
        Some(node) => reader.integer(node, defaults::CONCURRENCY_RANGE),
        None => Some(defaults::CONCURRENCY),
    };
    name_is_valid.then_some(())?;
    let (backoff_min, backoff_max) = backoff?;
    Some(Subscription {
        name: entry.key.clone(),
        on: on?,
        to: to?,
        key: key?,
        from: from?,
        timeout: timeout?,
        backoff_min,
        backoff_max,
        give_up: give_up?,
        on_dead: on_dead?,
        concurrency: concurrency?,
    })
}

/// Reads an optional key. Returns `Some(None)` if it is absent, and `None` if it is invalid.
fn read_optional<T>(
    node: Option<&TomlNode>,
    read: impl FnOnce(&TomlNode) -> Option<T>,
) -> Option<Option<T>> {
    node.map_or(Some(None), |node| read(node).map(Some))
}

const ON_HELP: &str = "the event types: on = \"order.placed\", or a list such as [\"order.placed\", \
     \"payment.*\"]; \"*\" matches all";

fn read_event_patterns(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<Vec<String>> {
    let nodes = match &node.value {
        NodeValue::Array(nodes) => nodes.as_slice(),
        NodeValue::String(_) => std::slice::from_ref(node),
        _ => {
            let message = format!("must be a type or a list of types, found {}", node.kind());
            reader.report_help(node, message, ON_HELP);
            return None;
        }
    };
    if nodes.is_empty() || nodes.len() > TYPES_MAX {
        let message = format!("must have 1 to {TYPES_MAX} types, found {}", nodes.len());
        reader.report_help(node, message, ON_HELP);
        return None;
    }
    let read = |node| {
        let pattern = reader.string(node)?;
        if is_pattern(&pattern) {
            return Some(pattern);
        }
        reader.report_help(node, format!("{pattern:?} is not a valid event type"), ON_HELP);
        None
    };
    let patterns: Vec<_> = nodes.iter().map(read).collect();
    patterns.into_iter().collect()
}

/// Returns whether `text` is an event type, a prefix followed by `.*`, or `*`.
fn is_pattern(text: &str) -> bool {
    let prefix = text.strip_suffix(".*").unwrap_or(if text == "*" { "x" } else { text });
    // Reject other brokers' wildcards, which would silently match nothing.
    is_event_type(prefix) && !text.ends_with(".>") && !text.ends_with(".#")
}

/// Returns whether `text` is a valid event type: usable in a header, and without wildcards.
pub(crate) fn is_event_type(text: &str) -> bool {
    const LEN_MAX: usize = 255;
    let is_plain = |c: char| !c.is_control() && !c.is_whitespace() && c != '*';
    !text.is_empty() && text.len() <= LEN_MAX && text.chars().all(is_plain)
}

const TO_HELP: &str = "a service and the path that receives events: to = \"mail:/events\", or \
     \"mail:PORT/events\"; without `to` they are pulled";

/// Reads `"service"`, `"service:/path"` or `"service:port/path"`.
pub(crate) fn read_handler_endpoint(
    reader: &ManifestReader<'_>,
    outline: &ManifestOutline<'_>,
    node: &TomlNode,
    syntax_help: &str,
) -> Option<Listener> {
    let text = reader.string(node)?;
    let (name, port_and_path) = text.split_once(':').unwrap_or((&text, "/"));
    let (port, path) =
        port_and_path.split_at(port_and_path.find('/').unwrap_or(port_and_path.len()));
    let path = if path.is_empty() { "/" } else { path };
    if !is_request_path(path) {
        reader.report_help(node, format!("{path:?} is not a valid request path"), syntax_help);
        return None;
    }
    match find_port(outline, name, port) {
        Ok(port) => Some(Listener { service: name.to_owned(), port, path: path.to_owned() }),
        Err((message, help)) => {
            reader.report_help(node, message, help);
            None
        }
    }
}

/// Resolves a handler's port name, which defaults to the service's first HTTP port.
fn find_port(
    outline: &ManifestOutline<'_>,
    name: &str,
    port: &str,
) -> Result<String, (String, String)> {
    let Some(service) = outline.services.get(name) else {
        return Err(outline.unknown_service(name));
    };
    if service.kind == Kind::Task {
        let message = format!("{name:?} is a task, which takes no requests");
        return Err((message, "name a service; a task can pull events".to_owned()));
    }
    let port = match port {
        "" => service.first_port(&[Protocol::Http]),
        port => Some(service.port(port)?),
    };
    match port {
        Some(port) if port.protocol == Protocol::Http => Ok(port.name.clone()),
        Some(port) => {
            let message = format!("port {:?} of service {name:?} does not speak http", port.name);
            Err((message, "name an http port".to_owned()))
        }
        None => {
            let message = format!("service {name:?} has no http port");
            let help = format!("give it one: ports = {{ http = \"auto\" }} in [service.{name}]");
            Err((message, help))
        }
    }
}

const KEY_HELP: &str = "events with the same value of this attribute are delivered in order, others concurrently: \
     key = \"subject\"; with key = \"id\" all events are independent";

/// Reads an attribute name: lowercase letters and digits (CloudEvents 1.0, "Naming conventions").
fn read_key(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<String> {
    const LEN_MAX: usize = 20;
    let key = reader.string(node)?;
    let is_attribute = (1..=LEN_MAX).contains(&key.len())
        && key.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
    if is_attribute && key != "data" {
        return Some(key);
    }
    reader.report_help(node, format!("{key:?} is not a valid event attribute"), KEY_HELP);
    None
}

const FROM_CHOICES: [(&str, StartAt); 2] = [("now", StartAt::Now), ("start", StartAt::Start)];
const ON_DEAD_CHOICES: [(&str, OnDead); 2] =
    [("continue", OnDead::Continue), ("hold", OnDead::Hold)];

/// Reads `on_dead`. Accepts `"go-on"`, the older spelling of `"continue"`, but never suggests it.
fn read_on_dead(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<OnDead> {
    if reader.string(node)? == "go-on" {
        return Some(OnDead::Continue);
    }
    read_choice(reader, node, "dead letter policy", &ON_DEAD_CHOICES)
}

/// Reads a string that must be one of `choices`. `label` names the setting in errors.
pub(crate) fn read_choice<T: Copy>(
    reader: &ManifestReader<'_>,
    node: &TomlNode,
    label: &str,
    choices: &[(&str, T)],
) -> Option<T> {
    let text = reader.string(node)?;
    if let Some((_, choice)) = choices.iter().find(|(word, _)| *word == text) {
        return Some(*choice);
    }
    let words = || choices.iter().map(|(word, _)| *word);
    let message = format!("unknown {label} {text:?}{}", did_you_mean(&text, words()));
    let words: Vec<_> = words().map(|word| format!("{word:?}")).collect();
    reader.report_help(node, message, format!("write {}", words.join(" or ")));
    None
}
