//! Reads `cors`.

use synod_spec::Cors;
use synod_toml::TomlNode;

use crate::defaults;
use crate::http_syntax::{parse_header_name, parse_method};
use crate::name::authority_host;
use crate::reader::ManifestReader;
use crate::section::{ManifestSection, SectionKeys};

const CORS_KEYS: SectionKeys =
    SectionKeys::new(&["credentials", "expose", "headers", "max_age", "methods", "origins"]);
const ORIGIN_HELP: &str = r#"write "https://example.org", "https://*.example.org" or "*""#;

pub(super) fn read_cors(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<Cors> {
    let section = ManifestSection::open(reader, node, &CORS_KEYS)?;
    let default = defaults::cors();
    let parse_method = |text: &str| if text == "*" { Ok(text.into()) } else { parse_method(text) };
    let cors = Cors {
        origins: section.nonempty_strings("origins", parse_origin).unwrap_or(default.origins),
        methods: section.nonempty_strings("methods", parse_method).unwrap_or(default.methods),
        headers: section.strings("headers", parse_header_name).unwrap_or(default.headers),
        expose: section.strings("expose", parse_header_name).unwrap_or(default.expose),
        credentials: section.flag("credentials"),
        max_age: section
            .duration("max_age", defaults::CORS_MAX_AGE_RANGE)
            .unwrap_or(default.max_age),
    };
    let origins = section.require("origins", ORIGIN_HELP)?;
    if cors.credentials && cors.origins.iter().any(|origin| origin == "*") {
        let message = "\"*\" with credentials would let every site act as your users";
        reader.report_help(origins, message, "list the origins, or remove credentials");
    }
    Some(cors)
}

/// Returns the origin as a browser sends it: in lower case, and without a default port.
fn parse_origin(text: &str) -> Result<String, String> {
    let origin = text.to_ascii_lowercase();
    let (scheme, authority) = origin.split_once("://").unwrap_or_default();
    let is_scheme = |byte: u8| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte);
    let is_valid =
        !scheme.is_empty() && scheme.bytes().all(is_scheme) && authority_host(authority).is_some();
    if !is_valid && origin != "*" {
        return Err(format!("{text:?} is not an origin; {ORIGIN_HELP}"));
    }
    let default_port = if scheme == "https" { ":443" } else { ":80" };
    Ok(origin.trim_end_matches(default_port).to_owned())
}
