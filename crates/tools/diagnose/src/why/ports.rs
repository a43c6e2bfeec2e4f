//! Detects programs that listen at the wrong address.

use std::fs;
use std::net::IpAddr;

use synod_agent::variable_name;
use synod_api::ServiceUrls;
use synod_diagnosis::taken_port;
use synod_placement::{InstanceStatus, Phase};
use synod_spec::Service;

/// Returns a declared port that a running container has opened only on loopback.
pub(super) fn loopback_only_port(status: &InstanceStatus) -> Option<u16> {
    let pid = status.pid.filter(|_| status.has_private_ports && status.phase == Phase::Running)?;
    let tables = ["tcp", "tcp6"]
        .map(|table| fs::read_to_string(format!("/proc/{pid}/net/{table}")).unwrap_or_default());
    let table = tables.concat();
    status.ports.values().copied().find(|port| is_loopback_only(&table, *port))
}

fn is_loopback_only(table: &str, port: u16) -> bool {
    let listeners = table.lines().filter_map(parse_listener);
    let mut listeners = listeners.filter(|(_, other)| *other == port).peekable();
    listeners.peek().is_some() && listeners.all(|(address, _)| address.to_canonical().is_loopback())
}

/// Parses a line of `/proc/net/tcp` or `tcp6`, which print addresses as native 32-bit words.
fn parse_listener(line: &str) -> Option<(IpAddr, u16)> {
    const LISTEN: &str = "0A";
    let mut fields = line.split_ascii_whitespace();
    let (address, port) = fields.nth(1)?.split_once(':')?;
    fields.nth(1).filter(|state| *state == LISTEN)?;
    let mut bytes = Vec::new();
    for start in (0..address.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(address.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let address = match <[u8; 4]>::try_from(bytes) {
        Ok(bytes) => bytes.into(),
        Err(bytes) => <[u8; 16]>::try_from(bytes).ok()?.into(),
    };
    Some((address, u16::from_str_radix(port, 16).ok()?))
}

/// Returns the injected `<SERVICE>_PORT` that holds the port which `output` reports as taken. If
/// the output has no number, returns the service's own if it overrides an env file.
pub(super) fn clashing_variable(
    service: &Service,
    addresses: &ServiceUrls,
    output: &[String],
) -> Option<String> {
    if service.container.as_ref().is_some_and(|container| container.without_discovery_env) {
        return None;
    }
    let taken = taken_port(output);
    let files = service.env_files.iter().filter(|path| path.is_file());
    let files: Vec<_> = files.flat_map(fs::read_to_string).collect();
    let is_in_env_file = |variable: &str| {
        let mut lines =
            files.iter().flat_map(|text| text.lines()).filter_map(|line| line.split_once('='));
        lines.any(|(name, _)| name.trim().trim_start_matches("export ") == variable)
    };
    addresses.iter().find_map(|(name, urls)| {
        let variable = format!("{}_PORT", variable_name(name));
        let clashes = match taken {
            Some(port) => urls.values().any(|url| url.ends_with(&format!(":{port}"))),
            None => *name == service.name && !urls.is_empty() && is_in_env_file(&variable),
        };
        (clashes && !service.env.contains_key(&variable)).then_some(variable)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_ports_that_are_open_only_on_loopback() {
        let table = "sl local_address rem_address st
            0: 0100007F:0001 00000000:0000 0A
            1: 00000000000000000000000001000000:0002 0:0000 0A
            2: 0100007F:0003 00000000:0000 0A
            3: 00000000000000000000000000000000:0003 0:0000 0A
            4: 0100007F:0004 0100007F:0001 01";
        let ports: Vec<_> = (1..=5).filter(|port| is_loopback_only(table, *port)).collect();
        assert_eq!(ports, [1, 2]);
    }
}
