//! Reads `[schedule.<name>]`, which publishes events on a cron schedule.

use std::str::FromStr;

use croner::Cron;
use jiff::Timestamp;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use synod_spec::{Overlap, Schedule};
use synod_text::did_you_mean;
use synod_toml::{TomlEntry, TomlNode};

use crate::defaults;
use crate::name::check_name;
use crate::reader::ManifestReader;
use crate::section::{ManifestSection, SectionKeys};
use crate::subscription::{is_event_type, read_choice};

pub(crate) const SCHEDULE_KEYS: SectionKeys =
    SectionKeys { supported: &["cron", "event", "overlap", "zone"], planned: &["data"] };

pub(crate) fn read_schedule(reader: &ManifestReader<'_>, entry: &TomlEntry) -> Option<Schedule> {
    let name_is_valid = check_name(reader, entry, "schedule");
    let section = ManifestSection::open(reader, &entry.node, &SCHEDULE_KEYS)?;
    let cron = section
        .require("cron", &cron_help("cron"))
        .and_then(|node| read_cron(reader, node, "cron"));
    let event = section.require("event", EVENT_HELP).and_then(|node| read_event(reader, node));
    let zone = match section.get("zone") {
        Some(node) => read_zone(reader, node, "zone"),
        None => Some(defaults::ZONE.to_owned()),
    };
    let overlap = match section.get("overlap") {
        Some(node) => read_choice(reader, node, "overlap policy", &OVERLAP),
        None => Some(Overlap::Skip),
    };
    name_is_valid.then_some(())?;
    let name = entry.key.clone();
    Some(Schedule { name, cron: cron?, zone: zone?, event: event?, overlap: overlap? })
}

const OVERLAP: [(&str, Overlap); 2] = [("all", Overlap::All), ("skip", Overlap::Skip)];

fn cron_help(key: &str) -> String {
    format!(
        "minute, hour, day of the month, month and day of the week: {key} = \"30 6 * * 1-5\" is \
         06:30 from Monday to Friday"
    )
}

/// The start of 2026, which predates every schedule.
const EARLIEST_TIME: Timestamp = Timestamp::constant(1_767_225_600, 0);

pub(crate) fn read_cron(reader: &ManifestReader<'_>, node: &TomlNode, key: &str) -> Option<String> {
    let text = reader.string(node)?;
    let reason = match Cron::from_str(&text) {
        Ok(cron) => {
            // Search from a fixed time, so that an app with an expired schedule can still be
            // applied.
            let first = EARLIEST_TIME.to_zoned_datetime(TimeZone::UTC);
            if cron.find_next_occurrence(&first, true).is_ok() {
                return Some(text);
            }
            "matches a date that does not exist, or only past years".to_owned()
        }
        Err(error) => {
            format!("is not a valid cron expression: {}", error.to_string().trim_end_matches('.'))
        }
    };
    reader.report_help(node, format!("{text:?} {reason}"), cron_help(key));
    None
}

const EVENT_HELP: &str = "the event type to publish: event = \"report.due\"";

fn read_event(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<String> {
    let event_type = reader.string(node)?;
    if is_event_type(&event_type) {
        return Some(event_type);
    }
    reader.report_help(node, format!("{event_type:?} is not a valid event type"), EVENT_HELP);
    None
}

/// Reads a time zone name. Uses the bundled database, so that every machine gives the same result.
pub(crate) fn read_zone(reader: &ManifestReader<'_>, node: &TomlNode, key: &str) -> Option<String> {
    let zone = reader.string(node)?;
    let database = TimeZoneDatabase::bundled();
    if database.get(&zone).is_ok() {
        return Some(zone);
    }
    let names: Vec<String> = database.available().map(|name| name.to_string()).collect();
    let suggestion = did_you_mean(&zone, names.iter().map(String::as_str));
    let help = format!("an IANA time zone name: {key} = \"Europe/Berlin\"");
    reader.report_help(node, format!("unknown time zone {zone:?}{suggestion}"), help);
    None
}
