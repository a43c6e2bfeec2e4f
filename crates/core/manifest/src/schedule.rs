//! `[schedule.<name>]`: events that time brings.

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
    let cron = section.require("cron", CRON_HELP).and_then(|node| read_cron(reader, node));
    let event = section.require("event", EVENT_HELP).and_then(|node| read_event(reader, node));
    let zone = match section.get("zone") {
        Some(node) => read_zone(reader, node),
        None => Some(defaults::ZONE.to_owned()),
    };
    let overlap = match section.get("overlap") {
        Some(node) => read_choice(reader, node, "rule", &OVERLAP),
        None => Some(Overlap::Skip),
    };
    name_is_valid.then_some(())?;
    let name = entry.key.clone();
    Some(Schedule { name, cron: cron?, zone: zone?, event: event?, overlap: overlap? })
}

const OVERLAP: [(&str, Overlap); 2] = [("all", Overlap::All), ("skip", Overlap::Skip)];

const CRON_HELP: &str = "minute, hour, day of the month, month and day of the week: cron = \"30 6 * * 1-5\" is \
    half past six on working days";

/// 2026 begins. No schedule is older.
const EARLIEST_TIME: Timestamp = Timestamp::constant(1_767_225_600, 0);

fn read_cron(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<String> {
    let text = reader.string(node)?;
    let reason = match Cron::from_str(&text) {
        Ok(cron) => {
            // One that has had its time stays good, so that an app can still be applied.
            let first = EARLIEST_TIME.to_zoned_datetime(TimeZone::UTC);
            if cron.find_next_occurrence(&first, true).is_ok() {
                return Some(text);
            }
            "names a day that never comes, or a year that is past".to_owned()
        }
        Err(error) => {
            format!("is no cron expression: {}", error.to_string().trim_end_matches('.'))
        }
    };
    reader.report_help(node, format!("{text:?} {reason}"), CRON_HELP);
    None
}

const EVENT_HELP: &str = "the type of the event that is made each time: event = \"report.due\"";

fn read_event(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<String> {
    let kind = reader.string(node)?;
    if is_event_type(&kind) {
        return Some(kind);
    }
    reader.report_help(node, format!("{kind:?} is no type of events"), EVENT_HELP);
    None
}

/// Reads the name of a time zone. What this build knows decides, so that every machine says the same.
fn read_zone(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<String> {
    let zone = reader.string(node)?;
    let known = TimeZoneDatabase::bundled();
    if known.get(&zone).is_ok() {
        return Some(zone);
    }
    let names: Vec<String> = known.available().map(|name| name.to_string()).collect();
    let suggestion = did_you_mean(&zone, names.iter().map(String::as_str));
    let help = "a name of the IANA time zones: zone = \"Europe/Berlin\"";
    reader.report_help(node, format!("there is no time zone {zone:?}{suggestion}"), help);
    None
}
