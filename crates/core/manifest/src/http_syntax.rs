//! Reads methods, header names and header values.

use std::collections::BTreeMap;

use synod_toml::TomlNode;

use crate::reader::ManifestReader;
use crate::section::open_map;

const HEADER_NAME_LEN_MAX: usize = 256;
const HEADER_VALUE_LEN_MAX: usize = 8 << 10;

/// The headers that delimit a message or belong to one connection (RFC 9110 §7.6.1).
const CONNECTION_HEADERS: [&str; 8] = [
    "connection",
    "content-length",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// Validates a header name, and returns it in lower case.
pub(crate) type HeaderNameParser = fn(&str) -> Result<String, String>;

/// Returns whether `text` is a token (RFC 9110 §5.6.2).
pub(crate) fn is_token(text: &str) -> bool {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    !text.is_empty() && text.bytes().all(is_valid)
}

pub(crate) fn parse_method(text: &str) -> Result<String, String> {
    if !is_token(text) || text.contains('*') {
        return Err(format!("{text:?} is not a method; write a list such as [\"GET\", \"POST\"]"));
    }
    Ok(text.to_ascii_uppercase())
}

pub(crate) fn parse_header_name(text: &str) -> Result<String, String> {
    if !is_token(text) || text.len() > HEADER_NAME_LEN_MAX {
        return Err(format!("{text:?} is not a header name; use letters, digits and hyphens"));
    }
    Ok(text.to_ascii_lowercase())
}

/// Parses the name of a request header that the gateway reads.
pub(crate) fn parse_readable_header(text: &str) -> Result<String, String> {
    let name = parse_header_name(text)?;
    // Many servers treat an underscore as a hyphen.
    if name.starts_with("synod-") || name.starts_with("synod_") {
        return Err(format!("header {name} is reserved for Synod; choose another name"));
    }
    if name == "host" {
        return Err("the host header cannot be used here; write host or rewrite.host".to_owned());
    }
    Ok(name)
}

/// Parses the name of a header that the gateway sets or removes.
pub(crate) fn parse_writable_header(text: &str) -> Result<String, String> {
    let name = parse_readable_header(text)?;
    if CONNECTION_HEADERS.contains(&name.replace('_', "-").as_str()) {
        return Err(format!("header {name} controls the connection, so only the gateway sets it"));
    }
    Ok(name)
}

pub(crate) fn parse_header_value(text: &str) -> Result<String, String> {
    if text.len() > HEADER_VALUE_LEN_MAX {
        return Err(format!(
            "must have at most {HEADER_VALUE_LEN_MAX} bytes, found {}",
            text.len()
        ));
    }
    if text != text.trim() || !text.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ') {
        return Err("must be printable ASCII, without spaces at either end".to_owned());
    }
    Ok(text.to_owned())
}

/// Reads a table of header names and values.
pub(crate) fn read_headers(
    reader: &ManifestReader<'_>,
    node: Option<&TomlNode>,
    parse_name: HeaderNameParser,
) -> BTreeMap<String, String> {
    let mut headers = BTreeMap::new();
    for entry in node.and_then(|node| open_map(reader, node)).unwrap_or_default() {
        let value = reader.parsed(&entry.node, parse_header_value);
        match parse_name(&entry.key) {
            Ok(name) if headers.contains_key(&name) => {
                reader.report_key(entry, "is set twice; use the same case to override a header");
            }
            Ok(name) => headers.extend(value.map(|value| (name, value))),
            Err(message) => reader.report_key(entry, message),
        }
    }
    headers
}
