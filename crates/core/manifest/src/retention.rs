//! Reads `[events]`, the retention limits of an app's events.

use synod_spec::Retention;
use synod_text::parse_size;
use synod_toml::TomlNode;

use crate::defaults;
use crate::reader::ManifestReader;
use crate::section::{ManifestSection, SectionKeys};

pub(crate) const EVENTS_KEYS: SectionKeys =
    SectionKeys { supported: &["keep", "keep_count", "keep_size"], planned: &[] };

const SIZE_HELP: &str = "a whole number with a unit: keep_size = \"10GiB\"";

/// Reads the table; without one all events are kept.
pub(crate) fn read_retention(
    reader: &ManifestReader<'_>,
    node: Option<&TomlNode>,
) -> Option<Retention> {
    let Some(node) = node else { return Some(Retention::default()) };
    let section = ManifestSection::open(reader, node, &EVENTS_KEYS)?;
    let age = section.get("keep").map(|node| reader.duration(node, defaults::KEEP_RANGE));
    let bytes = section.get("keep_size").map(|node| read_size(reader, node));
    let count =
        section.get("keep_count").map(|node| reader.integer(node, defaults::KEEP_COUNT_RANGE));
    // `Some(None)` is an invalid value, which has been reported.
    let is_valid = age != Some(None) && bytes != Some(None) && count != Some(None);
    is_valid.then(|| Retention {
        age: age.flatten(),
        bytes: bytes.flatten(),
        count: count.flatten(),
    })
}

fn read_size(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<u64> {
    let text = reader.string(node)?;
    let size = parse_size(&text).filter(|size| *size >= defaults::KEEP_SIZE_MIN);
    if size.is_none() {
        let message = match parse_size(&text) {
            Some(_) => format!("must be at least 1MiB, found {text}"),
            None => format!("{text:?} is not a size"),
        };
        reader.report_help(node, message, SIZE_HELP);
    }
    size
}
