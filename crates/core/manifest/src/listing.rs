//! Reads `service.consul`, an additional name in the Consul catalog.

use synod_spec::CatalogListing;
use synod_toml::TomlNode;

use crate::reader::ManifestReader;
use crate::section::{ManifestSection, SectionKeys};

const LISTING_KEYS: SectionKeys = SectionKeys::new(&["name", "tags"]);
const NAME_BYTES_MAX: usize = 256;

pub(crate) fn read_listing(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<CatalogListing> {
    let section = ManifestSection::open(reader, node, &LISTING_KEYS)?;
    let tags = section.strings("tags", |tag| Ok(tag.to_owned())).unwrap_or_default();
    let name = section
        .require("name", "write the name that callers look up: consul.name = \"billing\"")?;
    Some(CatalogListing { name: reader.parsed(name, parse_name)?, tags })
}

pub(crate) fn parse_name(text: &str) -> Result<String, String> {
    if text.contains("://") {
        return Err("must be a name in Synod's own catalog, not a URL".to_owned());
    }
    if text.is_empty() || text.len() > NAME_BYTES_MAX || text.contains(char::is_control) {
        return Err(format!("must have 1 to {NAME_BYTES_MAX} bytes, and no control characters"));
    }
    Ok(text.to_owned())
}
