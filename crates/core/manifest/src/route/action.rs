//! Reads a route's action and its rewrites.

use std::collections::BTreeMap;

use synod_spec::{AggregatePart, DirectResponse, Redirect, Rewrite, RouteAction};
use synod_toml::TomlNode;

use super::targets::TO_HELP;
use crate::defaults;
use crate::http_syntax::parse_header_value;
use crate::name::{authority_host, is_host};
use crate::outline::ManifestOutline;
use crate::path::{read_exact_path, read_route_path};
use crate::reader::ManifestReader;
use crate::section::{ManifestSection, SectionKeys, open_map};
use crate::subscription::read_handler_endpoint;

/// The keys of which a route has exactly one, or with `for` at most one.
pub(crate) const ACTION_KEYS: [&str; 4] = ["aggregate", "redirect", "respond", "to"];
const PART_KEYS: SectionKeys = SectionKeys::new(&["call", "optional", "timeout"]);
const REDIRECT_KEYS: SectionKeys = SectionKeys::new(&["host", "port", "scheme", "status"]);
const RESPOND_KEYS: SectionKeys = SectionKeys::new(&["body", "status", "type"]);
const REWRITE_KEYS: SectionKeys = SectionKeys::new(&["host", "path", "prefix"]);

const BODY_LEN_MAX: usize = 64 << 10;
const CALL_HELP: &str = r#"write "SERVICE:/path" or "SERVICE:PORT/path""#;

pub(super) fn read_action(
    reader: &ManifestReader<'_>,
    outline: &ManifestOutline<'_>,
    section: &ManifestSection<'_>,
) -> Option<RouteAction> {
    let Some(entry) = section.one_of(&ACTION_KEYS) else {
        if section.get("for").is_some() {
            return Some(RouteAction::Forward);
        }
        return section.require("to", TO_HELP).and(None);
    };
    if let Some(node) = section.get("tcp") {
        return Some(RouteAction::Tcp { port: reader.short_integer(node, 1..=u16::MAX)? });
    }
    match entry.key.as_str() {
        "aggregate" => {
            let mut parts = BTreeMap::new();
            for entry in open_map(reader, &entry.node)? {
                let part = read_part(reader, outline, &entry.node);
                parts.extend(part.map(|part| (entry.key.clone(), part)));
            }
            Some(RouteAction::Aggregate(parts))
        }
        "redirect" => read_redirect(reader, &entry.node).map(RouteAction::Redirect),
        "respond" => read_response(reader, &entry.node).map(RouteAction::Respond),
        _ => Some(RouteAction::Forward),
    }
}

fn read_part(
    reader: &ManifestReader<'_>,
    outline: &ManifestOutline<'_>,
    node: &TomlNode,
) -> Option<AggregatePart> {
    let call = |node| read_handler_endpoint(reader, outline, node, CALL_HELP);
    if !node.is_table() {
        return Some(AggregatePart { call: call(node)?, optional: false, timeout: None });
    }
    let section = ManifestSection::open(reader, node, &PART_KEYS)?;
    Some(AggregatePart {
        optional: section.flag("optional"),
        timeout: section.duration("timeout", defaults::ROUTE_TIMEOUT_RANGE),
        call: call(section.require("call", CALL_HELP)?)?,
    })
}

fn read_redirect(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<Redirect> {
    let section = ManifestSection::open(reader, node, &REDIRECT_KEYS)?;
    let status = section.get("status").and_then(|node| {
        let status = reader.short_integer(node, 301..=308)?;
        if matches!(status, 304..=306) {
            reader.report(node, format!("must be 301, 302, 303, 307 or 308, found {status}"));
        }
        Some(status)
    });
    Some(Redirect {
        scheme: section.parsed("scheme", |text| match text {
            "http" | "https" => Ok(text.to_owned()),
            _ => Err(format!("must be \"http\" or \"https\", found {text:?}")),
        }),
        host: section.parsed("host", |text| parse_target_host(text, is_host)),
        port: section.get("port").and_then(|node| reader.short_integer(node, 1..=u16::MAX)),
        status: status.unwrap_or(defaults::REDIRECT_STATUS),
    })
}

fn read_response(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<DirectResponse> {
    let section = ManifestSection::open(reader, node, &RESPOND_KEYS)?;
    let status = section.get("status").and_then(|node| reader.short_integer(node, 200..=599));
    let status = status.unwrap_or(200);
    let content_type = section.parsed("type", parse_header_value);
    let content_type = content_type.unwrap_or_else(|| defaults::RESPONSE_TYPE.to_owned());
    let body = section.parsed("body", |text| match (status, text.len()) {
        (204 | 205 | 304, 1..) => Err(format!("a response with status {status} has no body")),
        (_, ..=BODY_LEN_MAX) => Ok(text.to_owned()),
        (_, len) => Err(format!("must have at most {BODY_LEN_MAX} bytes, found {len}")),
    });
    Some(DirectResponse { status, content_type, body: body.unwrap_or_default() })
}

/// Reads `strip` and `rewrite`.
pub(super) fn read_rewrite(reader: &ManifestReader<'_>, route: &ManifestSection<'_>) -> Rewrite {
    let stripped = route.flag("strip").then(|| "/".to_owned());
    let section =
        route.get("rewrite").and_then(|node| ManifestSection::open(reader, node, &REWRITE_KEYS));
    let Some(section) = section else { return Rewrite { prefix: stripped, ..Rewrite::default() } };
    if let (Some(entry), Some(_)) = (section.one_of(&["path", "prefix"]), &stripped) {
        reader.report_key(entry, "cannot be combined with strip, which also changes the path");
    }
    let path = |key, read: fn(&str) -> Result<String, &'static str>| {
        section.parsed(key, |text| read(text).map_err(|reason| format!("{text:?} {reason}")))
    };
    let is_authority = |text: &str| authority_host(text).is_some();
    Rewrite {
        host: section.parsed("host", |text| parse_target_host(text, is_authority)),
        prefix: path("prefix", read_route_path).or(stripped),
        path: path("path", read_exact_path),
    }
}

fn parse_target_host(text: &str, is_valid: fn(&str) -> bool) -> Result<String, String> {
    let host = text.to_ascii_lowercase();
    if host.starts_with('*') || !is_valid(&host) {
        return Err(format!("{text:?} is not a host name such as \"example.org\""));
    }
    Ok(host)
}
