//! Validates attribute names and values against the CloudEvents specification.

use super::{AttributeValue, InvalidEventError};

/// Limits on the number and total size of attributes. They are delivered as headers, and many
/// servers accept no more.
pub(super) const ATTRIBUTES_MAX: usize = 64;
const ATTRIBUTES_BYTES_MAX: usize = 16 << 10;

/// Names that [`check_count`] skips: members that are not attributes, and attributes that Synod may
/// add to an accepted event.
const UNCOUNTED_NAMES: [&str; 8] = [
    "attempt",
    "data",
    "data_base64",
    "datacontenttype",
    "position",
    "revision",
    "specversion",
    "time",
];

/// Rejects too many attributes before they are decoded and compared with each other.
///
/// Stored events pass through this check too, so it is slightly more lenient than [`check_size`].
pub(super) fn check_count<'a>(
    names: impl Iterator<Item = &'a str>,
) -> Result<(), InvalidEventError> {
    match names.filter(|name| !UNCOUNTED_NAMES.contains(name)).nth(ATTRIBUTES_MAX) {
        Some(_) => Err(InvalidEventError::TooManyAttributes),
        None => Ok(()),
    }
}

/// Rejects attributes that are too many or too long to deliver as headers.
pub(super) fn check_size(
    attributes: &[(Box<str>, AttributeValue)],
) -> Result<(), InvalidEventError> {
    // Headers percent-encode other bytes, as three characters each.
    let encoded_len = |byte: u8| if byte.is_ascii_graphic() { 1 } else { 3 };
    let len = |(name, value): &(Box<str>, AttributeValue)| {
        name.len() + value.to_text().bytes().map(encoded_len).sum::<usize>()
    };
    let bytes: usize = attributes.iter().map(len).sum();
    if attributes.len() <= ATTRIBUTES_MAX && bytes <= ATTRIBUTES_BYTES_MAX {
        return Ok(());
    }
    Err(InvalidEventError::TooLarge { count: attributes.len(), bytes })
}

pub(super) fn check_name(name: &str) -> Result<(), InvalidEventError> {
    let is_name = name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
    if name.is_empty() || !is_name {
        return Err(InvalidEventError::attribute(
            name,
            "has an invalid name: use only the letters a to z and digits, or move the value into \
             `data`",
        ));
    }
    if name == "data" {
        return Err(InvalidEventError::attribute(
            name,
            "has an invalid name: it is reserved for the event's data",
        ));
    }
    Ok(())
}

pub(super) fn check_value(name: &str, value: &AttributeValue) -> Result<(), InvalidEventError> {
    let is_standard = matches!(
        name,
        "datacontenttype"
            | "dataschema"
            | "id"
            | "source"
            | "specversion"
            | "subject"
            | "time"
            | "type"
    );
    let AttributeValue::Text(text) = value else {
        let reason = "must be a string: put it in quotes";
        return if is_standard { Err(InvalidEventError::attribute(name, reason)) } else { Ok(()) };
    };
    if let Some(ch) = text.chars().find(|ch| !is_allowed(*ch)) {
        let reason = format!("contains the forbidden character U+{:04X}", u32::from(ch));
        return Err(InvalidEventError::attribute(name, reason));
    }
    if is_standard && text.is_empty() {
        return Err(InvalidEventError::attribute(
            name,
            "is empty: leave it out or give it a value",
        ));
    }
    let problem = match name {
        "datacontenttype" if !is_media_type(text) => {
            "must be a media type, such as `application/json`"
        }
        "dataschema" if !is_uri_reference(text) || !text.contains(':') => {
            "must be a URI, such as `https://example.com/order.json`"
        }
        "source" if !is_uri_reference(text) => {
            "must be a URI reference, such as `/orders`: percent-encode other characters (`%20`)"
        }
        "specversion" if **text != *"1.0" => "must be \"1.0\", the only supported version",
        "time" if !is_timestamp(text) => {
            "must be an RFC 3339 timestamp, such as `2026-01-31T08:30:00Z`"
        }
        _ => return Ok(()),
    };
    Err(InvalidEventError::attribute(name, problem))
}

/// Returns false for control characters and Unicode noncharacters.
fn is_allowed(ch: char) -> bool {
    let code = u32::from(ch);
    !ch.is_control() && !(0xfdd0..=0xfdef).contains(&code) && code & 0xfffe != 0xfffe
}

/// Returns whether `text` is `type/subtype`. Parameters are not checked.
fn is_media_type(text: &str) -> bool {
    let essence = text.split(';').next().unwrap_or_default().trim();
    let is_token = |part: &str| {
        let special = |byte| b"!#$%&'*+-.^_`|~".contains(&byte);
        !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || special(byte))
    };
    essence.split_once('/').is_some_and(|(kind, subtype)| is_token(kind) && is_token(subtype))
}

/// Checks the character set of RFC 3986, but not its grammar.
fn is_uri_reference(text: &str) -> bool {
    let bytes = text.as_bytes();
    let is_escape = |index: usize| {
        bytes.get(index + 1..index + 3).is_some_and(|pair| pair.iter().all(u8::is_ascii_hexdigit))
    };
    bytes.iter().enumerate().all(|(index, byte)| match byte {
        b'%' => is_escape(index),
        _ => byte.is_ascii_alphanumeric() || b"-._~:/?#[]@!$&'()*+,;=".contains(byte),
    })
}

/// Returns whether `text` is a `date-time` of RFC 3339 §5.6.
fn is_timestamp(text: &str) -> bool {
    let Some((date, rest)) = text.split_at_checked(10) else { return false };
    let Some((clock, rest)) = rest.split_at_checked(9) else { return false };
    let fraction = rest
        .strip_prefix('.')
        .map(|digits| digits.trim_start_matches(|d: char| d.is_ascii_digit()));
    let has_digits = fraction.is_none_or(|suffix| rest.len() - suffix.len() > 1);
    let zone = fraction.unwrap_or(rest);
    let is_zone = matches!(zone, "Z" | "z")
        || parse_numbers(zone.get(1..).unwrap_or_default(), "00:00")
            .is_some_and(|parts| zone.starts_with(['+', '-']) && parts[0] < 24 && parts[1] < 60);
    let is_clock = clock.starts_with(['T', 't'])
        && parse_numbers(&clock[1..], "00:00:00")
            .is_some_and(|parts| parts[0] < 24 && parts[1] < 60 && parts[2] <= 60);
    let is_date = parse_numbers(date, "0000-00-00").is_some_and(|parts| {
        (1..=12).contains(&parts[1]) && (1..=days_in_month(parts[0], parts[1])).contains(&parts[2])
    });
    is_date && is_clock && has_digits && is_zone
}

/// Parses the numbers in `text` if it matches `shape`, where `0` stands for a digit.
fn parse_numbers(text: &str, shape: &str) -> Option<[u32; 3]> {
    let fits = |(found, expected): (u8, u8)| {
        if expected == b'0' { found.is_ascii_digit() } else { found == expected }
    };
    if text.len() != shape.len() || !text.bytes().zip(shape.bytes()).all(fits) {
        return None;
    }
    let mut found = [0; 3];
    for (number, digits) in found.iter_mut().zip(text.split(['-', ':'])) {
        *number = digits.parse().ok()?;
    }
    Some(found)
}

fn days_in_month(year: u32, month: u32) -> u32 {
    let is_leap = year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400));
    match month {
        2 => 28 + u32::from(is_leap),
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}

#[cfg(test)]
mod tests {
    use super::{is_timestamp, is_uri_reference};

    #[test]
    fn validates_rfc_3339_timestamps() {
        let good = [
            "2018-04-05T17:31:00Z",
            "2018-04-05t17:31:00.123456789z",
            "2016-12-31T23:59:60+05:30",
            "2024-02-29T00:00:00-00:00",
        ];
        let bad = [
            "2018-04-05",
            "2018-04-05 17:31:00Z",
            "2018-04-05T17:31:00",
            "2018-04-05T17:31Z",
            "2018-04-05T17:31:00.Z",
            "2018-04-05T17:31:00+0530",
            "2018-04-05T24:00:00Z",
            "2023-02-29T00:00:00Z",
            "2018-13-01T00:00:00Z",
            "2018-04-05T17:31:00Z[UTC]",
            "2018-04-0\u{e9}T17:31:00Z",
            "",
        ];
        good.iter().for_each(|text| assert!(is_timestamp(text), "{text}"));
        bad.iter().for_each(|text| assert!(!is_timestamp(text), "{text}"));
    }

    #[test]
    fn validates_uri_references() {
        let good =
            ["/orders", "urn:uuid:6e8bc430", "1-555-123-4567", "https://a.example/b?c=%20#d"];
        let bad = ["my service", "/b\u{fc}ro", "50%", "<a>", "a%2"];
        good.iter().for_each(|text| assert!(is_uri_reference(text), "{text}"));
        bad.iter().for_each(|text| assert!(!is_uri_reference(text), "{text}"));
    }
}
