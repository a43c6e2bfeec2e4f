//! Derives the narrowest rule that allows a denied call.
//!
//! Callers choose hosts and paths. So a rule gets only text that a manifest accepts, and never a
//! wildcard that the caller wrote.

use std::net::Ipv4Addr;

use synod_mesh::{EdgeKey, IdentityKind, MeshIdentity};
use synod_spec::{AllowRule, EgressRule, Service};

use super::RuleReview;

const TOO_MANY: &str = "the caller made too many different calls to record each";
/// The length from which a hexadecimal path segment counts as an id.
const HEX_ID_LEN_MIN: usize = 16;

impl RuleReview<'_> {
    /// Returns the entry that `[allow]` or `egress` lacks for a denied call.
    ///
    /// # Errors
    /// Fails with the reason if no entry can be derived.
    pub fn missing_rule(&self, key: &EdgeKey) -> Result<String, &'static str> {
        let caller = self.caller(key)?;
        let Some((_, target)) = key.target.split_once('/') else { return egress_rule(key) };
        let mut rule = AllowRule { caller, ..AllowRule::default() };
        if target.strip_prefix("route.").is_some_and(|route| self.has_route(route)) {
            return Ok(rule.to_string());
        }
        let service = self.app.services.get(target).ok_or("the target is not in the manifest")?;
        rule.port = Some(port_name(service, &key.port)?);
        let rules = self.app.mesh.iter().filter_map(|mesh| mesh.allow.get(target));
        if self.is_http(target, &key.port) && rules.flatten().any(|rule| rule.path.is_some()) {
            match key.request.split_once(' ') {
                Some((method, path)) => {
                    rule.path = Some(path_pattern(path).ok_or("no rule can name this path")?);
                    rule.methods = vec![check_method(method)?];
                    rule.port.take_if(|_| service.ports.len() == 1);
                }
                // The whole port would override the caller's rules by path.
                None if self.check(key, false).is_ok() => return Err(TOO_MANY),
                None => {}
            }
        }
        Ok(rule.to_string())
    }

    /// Returns the caller as this app's manifest names it.
    fn caller(&self, key: &EdgeKey) -> Result<String, &'static str> {
        let caller = MeshIdentity::parse(&key.caller).ok_or("the caller has no identity")?;
        let (app, name) = (self.app, caller.name());
        let is_valid = match caller.kind() {
            // A single machine gets another name when it joins a cluster.
            IdentityKind::Node if name == "local" => return Ok("node.*".to_owned()),
            IdentityKind::Node => true,
            kind if caller.app() != Some(&app.name) => kind == IdentityKind::Service,
            IdentityKind::Route => self.has_route(name),
            IdentityKind::Saga => app.sagas.contains_key(name),
            IdentityKind::Service => app.services.contains_key(name),
            IdentityKind::Subscription => app.subscriptions.contains_key(name),
        };
        let name = caller.name_in(&app.name).to_owned();
        is_valid.then_some(name).ok_or("the caller is not in the manifest")
    }

    fn has_route(&self, name: &str) -> bool {
        self.app.routes.get(name).is_some_and(|route| route.attached_to.is_none())
    }
}

fn port_name(service: &Service, port: &str) -> Result<String, &'static str> {
    match port.parse::<u16>() {
        Ok(number @ 1..) => Ok(number.to_string()),
        _ if port == "*" => Err(TOO_MANY),
        _ if service.ports.iter().any(|declared| declared.name == port) => Ok(port.to_owned()),
        _ => Err("the port is not in the manifest"),
    }
}

fn check_method(method: &str) -> Result<String, &'static str> {
    let is_valid = !method.is_empty()
        && method.bytes().all(|byte| byte.is_ascii_uppercase())
        && !matches!(method, "ALL" | "ANY");
    is_valid.then(|| method.to_owned()).ok_or("no rule can name this method")
}

/// Returns the path with `*` for each id.
fn path_pattern(path: &str) -> Option<String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~!$&'()+,=:@".contains(&byte);
    let is_literal = |segment: &str| {
        segment.bytes().all(is_plain) && !matches!(segment, "." | "..") && !segment.starts_with(':')
    };
    let is_id = |segment: &str| match segment.len() {
        0 => false,
        1..HEX_ID_LEN_MIN => segment.bytes().all(|byte| byte.is_ascii_digit()),
        _ => segment.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-'),
    };
    let segments = path.split('/').map(|segment| if is_id(segment) { "*" } else { segment });
    (path.starts_with('/') && !path.contains("//") && path.split('/').all(is_literal))
        .then(|| Vec::from_iter(segments).join("/"))
}

fn egress_rule(key: &EdgeKey) -> Result<String, &'static str> {
    let host = &key.target;
    let port = match key.port.parse::<u16>() {
        Ok(port @ 1..) => Some(port),
        // An app outside the mesh has no port.
        _ if key.port.is_empty() && host.ends_with(".localhost") => None,
        _ => return Err(TOO_MANY),
    };
    let is_plain = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
    let is_valid = match host.parse::<Ipv4Addr>() {
        Ok(address) => !address.is_loopback() && !address.is_link_local(),
        Err(_) => {
            host.split('.').all(|label| !label.is_empty() && label.bytes().all(is_plain))
                && !host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.')
        }
    };
    let rule = EgressRule { host: host.clone(), port };
    is_valid.then(|| rule.to_string()).ok_or("no rule can name this host")
}
