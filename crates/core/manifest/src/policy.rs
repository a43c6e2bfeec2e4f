//! Reads the policies of a route.
//!
//! An invalid value is reported and then left out. That is safe, because a manifest with any
//! problem is rejected as a whole.

mod auth;
mod cors;
mod shared;

use std::net::IpAddr;
use std::time::Duration;

use synod_spec::{HeaderChanges, Policies, RateKey, RateLimit};
use synod_text::{parse_duration, parse_size};
use synod_toml::TomlNode;

use crate::defaults;
use crate::http_syntax::{parse_readable_header, parse_writable_header, read_headers};
use crate::outline::ManifestOutline;
use crate::reader::{ManifestReader, one_or_many};
use crate::resilience::read_resilience;
use crate::section::{ManifestSection, SectionKeys};
pub(crate) use shared::{check_shared_policy, merge_policies, remove_replaced_jwt_keys};

const RATE_KEYS: SectionKeys = SectionKeys::new(&["burst", "by", "limit"]);
const HEADER_CHANGE_KEYS: SectionKeys = SectionKeys::new(&["add", "remove", "set"]);
const RATES_MAX: usize = 8;
const RATE_HELP: &str = r#"write "100/s", "600/m", "1000/h" or "5/10s""#;

/// Reads the policies in `section`, into which the `shared` ones have been merged.
pub(crate) fn read_policies(
    reader: &ManifestReader<'_>,
    outline: &ManifestOutline<'_>,
    section: &ManifestSection<'_>,
    shared: Vec<String>,
) -> Policies {
    let changes = |key| section.get(key).and_then(|node| read_header_changes(reader, node));
    Policies {
        shared,
        // An empty list would look like "nobody" and mean "everybody".
        allow: section.nonempty_strings("allow", parse_address_range).unwrap_or_default(),
        deny: section.strings("deny", parse_address_range).unwrap_or_default(),
        cors: section.get("cors").and_then(|node| cors::read_cors(reader, node)),
        auth: section.get("auth").and_then(|node| auth::read_auth(reader, outline, node)),
        rates: section.get("rate").map(|node| read_rates(reader, node)).unwrap_or_default(),
        concurrency: section.integer("concurrency", 1..=1_000_000),
        max_body: section.parsed("max_body", |text| {
            parse_size(text).ok_or_else(|| format!("{text:?} is not a size such as \"10MiB\""))
        }),
        request_headers: changes("request_headers").unwrap_or_default(),
        response_headers: changes("response_headers").unwrap_or_default(),
        compress: section.flag("compress"),
        resilience: read_resilience(reader, section),
    }
}

fn parse_address_range(text: &str) -> Result<String, String> {
    let (address, prefix) = text.split_once('/').unwrap_or((text, "0"));
    match (address.parse::<IpAddr>(), prefix.parse::<u8>()) {
        (Ok(IpAddr::V4(_)), Ok(..=32)) | (Ok(IpAddr::V6(_)), Ok(..=128)) => Ok(text.to_owned()),
        _ => Err(format!("{text:?} is not an IP address or a range such as \"10.0.0.0/8\"")),
    }
}

fn read_rates(reader: &ManifestReader<'_>, node: &TomlNode) -> Vec<RateLimit> {
    let nodes = one_or_many(node);
    if nodes.len() > RATES_MAX {
        reader.report(node, format!("at most {RATES_MAX} rates, found {}", nodes.len()));
    }
    nodes.iter().filter_map(|node| read_rate(reader, node)).collect()
}

fn read_rate(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<RateLimit> {
    let section = ManifestSection::open(reader, node, &RATE_KEYS)?;
    let burst = section.integer("burst", defaults::RATE_RANGE);
    let by = section.parsed("by", parse_rate_key).unwrap_or(RateKey::Address);
    let (limit, period) = reader.parsed(section.require("limit", RATE_HELP)?, parse_limit)?;
    Some(RateLimit { limit, period, burst: burst.unwrap_or(limit), by })
}

pub(crate) fn parse_limit(text: &str) -> Result<(u32, Duration), String> {
    let (count, period) = text.split_once('/').unwrap_or_default();
    let period = parse_duration(period).or_else(|| parse_duration(&format!("1{period}")));
    let (Ok(count), Some(period)) = (count.parse(), period) else {
        return Err(format!("{text:?} is not a rate; {RATE_HELP}"));
    };
    if !defaults::RATE_RANGE.contains(&count) || !defaults::RATE_PERIOD_RANGE.contains(&period) {
        let max = defaults::RATE_RANGE.into_inner().1;
        return Err(format!("must be 1 to {max} requests in 1s to 24h, found {text:?}"));
    }
    Ok((count, period))
}

fn parse_rate_key(text: &str) -> Result<RateKey, String> {
    match (text, text.strip_prefix("header:")) {
        ("address", _) => Ok(RateKey::Address),
        ("consumer", _) => Ok(RateKey::Consumer),
        ("route", _) => Ok(RateKey::Route),
        (_, Some(name)) => parse_readable_header(name).map(RateKey::Header),
        _ => Err(format!(
            r#"must be "address", "consumer", "header:NAME" or "route", found {text:?}"#
        )),
    }
}

fn read_header_changes(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<HeaderChanges> {
    let section = ManifestSection::open(reader, node, &HEADER_CHANGE_KEYS)?;
    Some(HeaderChanges {
        set: read_headers(reader, section.get("set"), parse_writable_header),
        add: read_headers(reader, section.get("add"), parse_writable_header),
        remove: section.strings("remove", parse_writable_header).unwrap_or_default(),
    })
}
