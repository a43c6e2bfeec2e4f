//! Reads `auth`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use synod_spec::{ApiKeyAuth, Auth, AuthEndpoint, ForwardAuth, JwtAuth, JwtKeys, SecretSource};
use synod_toml::{NodeValue, TomlNode};

use crate::defaults;
use crate::http_syntax::{parse_writable_header, read_headers};
use crate::name::authority_host;
use crate::outline::ManifestOutline;
use crate::path::is_request_path;
use crate::reader::{ManifestReader, labeled_list, one_or_many};
use crate::section::{ManifestSection, SectionKeys, open_map};
use crate::subscription::read_handler_endpoint;

const AUTH_KEYS: SectionKeys = SectionKeys::new(&["basic", "client_ca", "forward", "jwt", "keys"]);
const JWT_KEYS: SectionKeys =
    SectionKeys::new(&["audience", "claims", "headers", "issuer", "jwks", "scopes", "secret"]);
const API_KEY_KEYS: SectionKeys = SectionKeys::new(&["consumers", "header"]);
const FORWARD_KEYS: SectionKeys = SectionKeys::new(&["headers", "timeout", "to"]);
pub(super) const JWT_KEY_SOURCES: [&str; 2] = ["jwks", "secret"];

/// The size of the smallest HMAC key (RFC 7518 §3.2).
const JWT_SECRET_BYTES_MIN: u32 = 32;
const ENDPOINT_HELP: &str = r#"write "https://HOST/path" or "SERVICE:/path""#;
const CONSUMERS_HELP: &str = r#"name each consumer's secret: { acme = "secret.NAME" }"#;

pub(super) fn read_auth(
    reader: &ManifestReader<'_>,
    outline: &ManifestOutline<'_>,
    node: &TomlNode,
) -> Option<Auth> {
    let section = ManifestSection::open(reader, node, &AUTH_KEYS)?;
    if node.entries().is_empty() {
        reader.report_help(node, "is empty", labeled_list("add one of", AUTH_KEYS.supported));
    }
    let scope = AuthScope { reader, outline };
    Some(Auth {
        jwt: section.get("jwt").and_then(|node| scope.jwt(node)),
        keys: section.get("keys").and_then(|node| scope.api_keys(node)),
        basic: section.get("basic").and_then(|node| scope.consumers(node)).unwrap_or_default(),
        client_ca: section.get("client_ca").and_then(|node| outline.read_pem_secret(reader, node)),
        forward: section.get("forward").and_then(|node| scope.forward(node)),
    })
}

struct AuthScope<'a> {
    reader: &'a ManifestReader<'a>,
    outline: &'a ManifestOutline<'a>,
}

impl AuthScope<'_> {
    fn jwt(&self, node: &TomlNode) -> Option<JwtAuth> {
        let section = ManifestSection::open(self.reader, node, &JWT_KEYS)?;
        let keys = match section.one_of(&JWT_KEY_SOURCES) {
            Some(entry) if entry.key == "jwks" => self.jwks(&entry.node),
            Some(entry) => self.jwt_secret(&entry.node),
            None => {
                section.require("jwks", "the URL of the keys, or write secret instead").and(None)
            }
        };
        section.require("issuer", "the value of the tokens' iss claim");
        section.require("audience", "the value of the tokens' aud claim");
        let issuer = section.parsed("issuer", parse_nonempty);
        let audience = section.nonempty_strings("audience", parse_nonempty);
        let scopes = section.strings("scopes", parse_scope).unwrap_or_default();
        let headers = read_headers(self.reader, section.get("headers"), parse_identity_header);
        let mut claims = BTreeMap::new();
        if let Some(node) = section.get("claims") {
            self.add_claims("", node, &mut claims);
        }
        Some(JwtAuth { keys: keys?, issuer: issuer?, audience: audience?, scopes, claims, headers })
    }

    fn jwks(&self, node: &TomlNode) -> Option<JwtKeys> {
        let endpoint = self.endpoint(node)?;
        if let AuthEndpoint::Url(url) = &endpoint
            && url.starts_with("http://")
            && !url_host(url).is_some_and(is_loopback)
        {
            let message = "keys that are fetched over plain http can be replaced on the way";
            self.reader.report_help(node, message, ENDPOINT_HELP);
        }
        Some(JwtKeys::Jwks(endpoint))
    }

    fn jwt_secret(&self, node: &TomlNode) -> Option<JwtKeys> {
        let name = self.outline.read_secret(self.reader, node)?;
        if let Some(SecretSource::Generate { bytes: ..JWT_SECRET_BYTES_MIN }) =
            self.outline.secrets.get(&name)
        {
            let help = format!("write generate = \"{JWT_SECRET_BYTES_MIN}B\" in [secret.{name}]");
            self.reader.report_help(node, "the secret is too short to sign tokens", help);
        }
        Some(JwtKeys::Secret(name))
    }

    /// Flattens nested tables, so that `a.b` and `"a.b"` name the same claim.
    fn add_claims(
        &self,
        prefix: &str,
        node: &TomlNode,
        claims: &mut BTreeMap<String, Vec<String>>,
    ) {
        for entry in open_map(self.reader, node).unwrap_or_default() {
            let name = format!("{prefix}{}", entry.key);
            if !entry.node.entries().is_empty() {
                self.add_claims(&format!("{name}."), &entry.node, claims);
                continue;
            }
            let nodes = one_or_many(&entry.node);
            let values = nodes.iter().filter_map(|node| match node.value {
                NodeValue::Boolean(boolean) => Some(boolean.to_string()),
                NodeValue::Integer(integer) => Some(integer.to_string()),
                _ => self.reader.string(node),
            });
            if nodes.is_empty() {
                self.reader.report(&entry.node, "must have at least one value");
            } else if claims.insert(name, values.collect()).is_some() {
                self.reader.report_key(entry, "is set twice, with and without quotes");
            }
        }
    }

    fn api_keys(&self, node: &TomlNode) -> Option<ApiKeyAuth> {
        let section = ManifestSection::open(self.reader, node, &API_KEY_KEYS)?;
        let header = section.parsed("header", parse_writable_header);
        let header = header.unwrap_or_else(|| defaults::API_KEY_HEADER.to_owned());
        let node = section.require("consumers", CONSUMERS_HELP)?;
        let consumers = self.consumers(node)?;
        let mut owners = BTreeMap::new();
        for (name, secret) in &consumers {
            if let Some(first) = owners.insert(secret, name) {
                let message = format!("has the same key as {first:?}; give each its own secret");
                self.reader.report(node.get(name).unwrap_or(node), message);
            }
        }
        Some(ApiKeyAuth { header, consumers })
    }

    fn consumers(&self, node: &TomlNode) -> Option<BTreeMap<String, String>> {
        let entries = open_map(self.reader, node)?;
        if entries.is_empty() {
            self.reader.report_help(node, "is empty", CONSUMERS_HELP);
        }
        let mut consumers = BTreeMap::new();
        for entry in entries {
            let name = &entry.key;
            if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b':')
            {
                self.reader.report_key(entry, "a consumer's name must be visible ASCII without :");
            }
            let secret = self.outline.read_secret(self.reader, &entry.node);
            consumers.extend(secret.map(|secret| (name.clone(), secret)));
        }
        Some(consumers)
    }

    fn forward(&self, node: &TomlNode) -> Option<ForwardAuth> {
        let section = ManifestSection::open(self.reader, node, &FORWARD_KEYS)?;
        let timeout = section.duration("timeout", defaults::ROUTE_TIMEOUT_RANGE);
        Some(ForwardAuth {
            headers: section.strings("headers", parse_identity_header).unwrap_or_default(),
            timeout: timeout.unwrap_or(defaults::FORWARD_AUTH_TIMEOUT),
            to: self.endpoint(section.require("to", ENDPOINT_HELP)?)?,
        })
    }

    fn endpoint(&self, node: &TomlNode) -> Option<AuthEndpoint> {
        let text = self.reader.string(node)?;
        if !text.split_once(':').is_some_and(|(_, rest)| rest.starts_with("//")) {
            let listener = read_handler_endpoint(self.reader, self.outline, node, ENDPOINT_HELP);
            return listener.map(AuthEndpoint::Service);
        }
        if url_host(&text).is_none() {
            self.reader.report_help(node, format!("{text:?} is not a valid URL"), ENDPOINT_HELP);
            return None;
        }
        Some(AuthEndpoint::Url(text))
    }
}

/// Returns the host of a valid HTTP or HTTPS URL without a user name.
fn url_host(url: &str) -> Option<&str> {
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"))?;
    let (authority, path) = rest.find('/').map_or((rest, "/"), |index| rest.split_at(index));
    authority_host(authority).filter(|host| !host.starts_with('*') && is_request_path(path))
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

fn parse_identity_header(text: &str) -> Result<String, String> {
    let name = parse_writable_header(text)?;
    if let Some("for" | "host" | "proto") = name.replace('_', "-").strip_prefix("x-forwarded-") {
        return Err(format!("the gateway sets header {name}, so it cannot carry an identity"));
    }
    Ok(name)
}

fn parse_nonempty(text: &str) -> Result<String, String> {
    if text.is_empty() { Err("is empty".to_owned()) } else { Ok(text.to_owned()) }
}

/// Parses a scope (RFC 6749 §3.3).
fn parse_scope(text: &str) -> Result<String, String> {
    if !text.bytes().all(|byte| byte.is_ascii_graphic() && !b"\"\\".contains(&byte)) {
        return Err(format!("{text:?} is not a scope; write a list such as [\"read\", \"write\"]"));
    }
    parse_nonempty(text)
}
