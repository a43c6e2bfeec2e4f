//! Reads percentages with up to two decimals.

use synod_spec::BasisPoints;
use synod_toml::TomlNode;

use crate::reader::ManifestReader;

/// Reads a percentage above 0% and up to `max`. A leading `+` is allowed.
pub(crate) fn read_percentage(
    reader: &ManifestReader<'_>,
    node: &TomlNode,
    max: BasisPoints,
    help: &str,
) -> Option<BasisPoints> {
    let text = if node.as_str().is_some() { reader.string(node)? } else { String::new() };
    let message = match parse_percentage(&text) {
        Some(value) if value > BasisPoints::ZERO && value <= max => return Some(value),
        Some(_) => format!("must be 0.01% to {max}, found {text:?}"),
        None => "must be a percentage with at most two decimals, such as \"2.5%\"".to_owned(),
    };
    reader.report_help(node, message, help);
    None
}

fn parse_percentage(text: &str) -> Option<BasisPoints> {
    let number = text.strip_suffix('%')?;
    let (whole, decimals) = number.split_once('.').unwrap_or((number, "0"));
    if !whole.ends_with(|c: char| c.is_ascii_digit()) || !(1..=2).contains(&decimals.len()) {
        return None;
    }
    format!("{whole}{decimals:0<2}").parse().ok().map(BasisPoints)
}
