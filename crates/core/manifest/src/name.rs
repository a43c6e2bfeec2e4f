//! Validates the names of apps, services, ports, routes, variables and hosts.

use std::net::Ipv6Addr;

use synod_toml::{TomlEntry, TomlNode};

use crate::reader::ManifestReader;

/// The longest name, so that `<service>.<app>.localhost` and file names stay short.
const NAME_LEN_MAX: usize = 40;
const HOST_LEN_MAX: usize = 253;
const HOST_LABEL_LEN_MAX: usize = 63;

/// Returns whether `name` is a lowercase DNS label (RFC 1035 §2.3.1): a letter, then letters,
/// digits and hyphens, with no trailing hyphen.
pub(crate) fn is_name(name: &str) -> bool {
    name.len() <= NAME_LEN_MAX
        && name.starts_with(|first: char| first.is_ascii_lowercase())
        && !name.ends_with('-')
        && name
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
}

pub(crate) const NAME_HELP: &str =
    "a letter, then letters, digits and hyphens; lower case, at most 40 characters";

/// Returns whether the entry's key is a valid name, and reports it if not.
pub(crate) fn check_name(reader: &ManifestReader<'_>, entry: &TomlEntry, kind: &str) -> bool {
    let valid = is_name(&entry.key);
    if !valid {
        let message = format!("{:?} is not a {kind} name", entry.key);
        let help = Some(NAME_HELP.to_owned());
        reader.report_at(&entry.key_span, &entry.node.path, message, help);
    }
    valid
}

pub(crate) fn read_app_name(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<String> {
    let name = reader.string(node)?;
    if is_name(&name) {
        return Some(name);
    }
    reader.report_help(node, format!("{name:?} is not an app name"), NAME_HELP);
    None
}

pub(crate) fn is_var_name(name: &str) -> bool {
    !name.is_empty()
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
}

/// Returns whether a shell accepts `name` as the name of a variable.
pub(crate) fn is_env_name(name: &str) -> bool {
    let is_letter = |byte: u8| byte.is_ascii_alphabetic() || byte == b'_';
    name.bytes().next().is_some_and(is_letter)
        && name.bytes().all(|byte| is_letter(byte) || byte.is_ascii_digit())
}

/// Returns whether `host` is a lowercase host name, optionally prefixed with `*.`.
pub(crate) fn is_host(host: &str) -> bool {
    let name = host.strip_prefix("*.").unwrap_or(host);
    host.len() <= HOST_LEN_MAX && name.split('.').all(is_host_label)
}

/// Returns the host of a valid `HOST` or `HOST:PORT`, without the brackets of an IPv6 address.
pub(crate) fn authority_host(authority: &str) -> Option<&str> {
    let is_port = |port: &str| !port.starts_with('+') && port.parse::<u16>().is_ok();
    let with_port = authority.rsplit_once(':').filter(|(_, port)| is_port(port));
    let host = with_port.map_or(authority, |(host, _)| host);
    match host.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']').filter(|address| address.parse::<Ipv6Addr>().is_ok()),
        None => is_host(&host.to_ascii_lowercase()).then_some(host),
    }
}

fn is_host_label(label: &str) -> bool {
    let is_label_byte =
        |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=HOST_LABEL_LEN_MAX).contains(&label.len())
        && label.bytes().all(is_label_byte)
        && !label.starts_with('-')
        && !label.ends_with('-')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_dns_labels() {
        for name in ["a", "api", "api-2", "a--b", &"a".repeat(40)] {
            assert!(is_name(name), "{name:?}");
        }
        for name in ["", "-a", "a-", "2a", "Api", "a_b", "a.b", "a/b", "ä", &"a".repeat(41)] {
            assert!(!is_name(name), "{name:?}");
        }
    }

    #[test]
    fn hosts_are_names_or_wildcards() {
        for host in ["localhost", "shop.localhost", "*.shop.example", "127.0.0.1"] {
            assert!(is_host(host), "{host:?}");
        }
        for host in ["", ".", "a.", "*", "*.", "a.*.b", "a:80", "A", "a b", "-a", "http://a"] {
            assert!(!is_host(host), "{host:?}");
        }
    }
}
