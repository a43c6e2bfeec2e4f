//! Reads `service.build`, `service.restart` and `service.stop`.

use std::time::Duration;

use synod_spec::{Build, Kind, Restart, RestartWhen, Stop};
use synod_text::did_you_mean;
use synod_toml::{NodeValue, TomlNode};

use crate::defaults;
use crate::outline::OutlineService;
use crate::reader::{ManifestReader, labeled_list};
use crate::section::{ManifestSection, SectionKeys};

pub(crate) const BUILD_KEYS: SectionKeys =
    SectionKeys { supported: &["command", "timeout"], planned: &[] };
pub(crate) const RESTART_KEYS: SectionKeys = SectionKeys {
    supported: &["backoff", "ok_exit", "reset", "tries", "when"],
    planned: &["move_after"],
};
pub(crate) const STOP_KEYS: SectionKeys =
    SectionKeys { supported: &["grace", "signal"], planned: &["pre"] };

/// The usual stop signals.
const SIGNALS: [&str; 9] = ["ABRT", "ALRM", "HUP", "INT", "KILL", "QUIT", "TERM", "USR1", "USR2"];
/// The other signals of Linux, except for the real-time ones.
const RARE_SIGNALS: &str = "BUS CHLD CONT FPE ILL IO PIPE PROF PWR SEGV STKFLT STOP SYS TRAP TSTP \
    TTIN TTOU URG VTALRM WINCH XCPU XFSZ";

/// Reads `build`, which is a command or a table.
pub(crate) fn read_build(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<Build> {
    if let NodeValue::String(_) = node.value {
        let command = read_command(reader, node)?;
        return Some(Build { command, timeout: defaults::BUILD_TIMEOUT });
    }
    let NodeValue::Table(_) = node.value else {
        let message = format!("must be a command or a table, found {}", node.kind());
        reader.report_help(node, message, BUILD_HELP);
        return None;
    };
    let section = ManifestSection::open(reader, node, &BUILD_KEYS)?;
    let command = section.require("command", BUILD_HELP);
    let command = command.and_then(|node| read_command(reader, node));
    let timeout = match section.get("timeout") {
        Some(node) => reader.duration(node, defaults::BUILD_TIMEOUT_RANGE),
        None => Some(defaults::BUILD_TIMEOUT),
    };
    Some(Build { command: command?, timeout: timeout? })
}

const BUILD_HELP: &str = "a shell command, or { command = \"...\", timeout = \"10m\" }";

fn read_command(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<String> {
    let command = reader.string(node)?;
    if command.trim().is_empty() {
        reader.report(node, "the command is empty");
        return None;
    }
    Some(command)
}

pub(crate) fn read_restart(
    reader: &ManifestReader<'_>,
    node: &TomlNode,
    service: &OutlineService<'_>,
) -> Option<Restart> {
    let (kind, when) = (service.kind, service.restart_when);
    let section = ManifestSection::open(reader, node, &RESTART_KEYS)?;
    if let (Kind::Task, Some(node)) = (kind, section.get("when")) {
        reader.report_help(node, "applies only to services", "tries = 1 runs a task only once");
    }
    let default = defaults::restart(kind);
    let backoff = match section.get("backoff") {
        Some(node) => read_backoff(reader, node),
        None => Some((default.backoff_min, default.backoff_max)),
    };
    let reset = match section.get("reset") {
        Some(node) => reader.duration(node, defaults::RESET_RANGE),
        None => Some(default.reset),
    };
    let ok_exit = match section.get("ok_exit") {
        Some(node) => read_ok_exit(reader, node, kind),
        None => Some(default.ok_exit),
    };
    let tries = match section.get("tries") {
        Some(node) => read_tries(reader, node, service).map(Some),
        None => Some(default.tries),
    };
    let (backoff_min, backoff_max) = backoff?;
    Some(Restart {
        backoff_min,
        backoff_max,
        reset: reset?,
        ok_exit: ok_exit?,
        tries: tries?,
        when,
    })
}

fn read_tries(
    reader: &ManifestReader<'_>,
    node: &TomlNode,
    service: &OutlineService<'_>,
) -> Option<u32> {
    if service.kind == Kind::Service && service.restart_when != RestartWhen::OnFailure {
        let help = "remove tries; `backoff` sets the delay between restarts";
        reader.report_help(node, "applies only to tasks, and to when = \"on-failure\"", help);
        return None;
    }
    reader.integer(node, defaults::TRIES_RANGE)
}

/// Reads `"1s..60s"`, or `"1s"` for a constant delay.
pub(crate) fn read_backoff(
    reader: &ManifestReader<'_>,
    node: &TomlNode,
) -> Option<(Duration, Duration)> {
    let text = reader.string(node)?;
    let (min_text, max_text) = text.split_once("..").unwrap_or((&text, &text));
    let min = reader.duration_text(node, min_text, defaults::BACKOFF_RANGE)?;
    let max = reader.duration_text(node, max_text, defaults::BACKOFF_RANGE)?;
    if min > max {
        let help = format!("write \"{max_text}..{min_text}\"");
        reader.report_help(node, "the minimum delay exceeds the maximum", help);
        return None;
    }
    Some((min, max))
}

/// Reads the successful exit codes, sorted and deduplicated.
fn read_ok_exit(reader: &ManifestReader<'_>, node: &TomlNode, kind: Kind) -> Option<Vec<i32>> {
    let nodes = reader.list(node)?;
    if nodes.is_empty() && kind == Kind::Task {
        reader.report(node, "a task needs at least one successful exit code");
        return None;
    }
    let codes: Vec<_> =
        nodes.iter().map(|node| reader.integer(node, defaults::EXIT_CODE_RANGE)).collect();
    let mut codes =
        codes.into_iter().map(|code| i32::try_from(code?).ok()).collect::<Option<Vec<i32>>>()?;
    codes.sort_unstable();
    codes.dedup();
    Some(codes)
}

pub(crate) fn read_stop(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<Stop> {
    let section = ManifestSection::open(reader, node, &STOP_KEYS)?;
    let default = defaults::stop();
    let signal = match section.get("signal") {
        Some(node) => read_signal(reader, node),
        None => Some(default.signal),
    };
    let grace = match section.get("grace") {
        Some(node) => reader.duration(node, defaults::STOP_GRACE_RANGE),
        None => Some(default.grace),
    };
    Some(Stop { signal: signal?, grace: grace? })
}

fn read_signal(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<String> {
    let signal = reader.string(node)?;
    if SIGNALS.contains(&signal.as_str()) || is_rare_signal(&signal) {
        return Some(signal);
    }
    let upper = signal.to_ascii_uppercase();
    let suggestion = did_you_mean(upper.strip_prefix("SIG").unwrap_or(&upper), SIGNALS);
    let message = format!("unknown signal {signal:?}{suggestion}");
    reader.report_help(node, message, labeled_list("the usual signals are", SIGNALS));
    None
}

fn is_rare_signal(name: &str) -> bool {
    match name.strip_prefix("RTMIN+").or_else(|| name.strip_prefix("RTMAX-")) {
        Some(offset) => offset.parse::<u8>().is_ok_and(|offset| offset <= 30),
        None => RARE_SIGNALS.split(' ').chain(["RTMAX", "RTMIN"]).any(|known| known == name),
    }
}
