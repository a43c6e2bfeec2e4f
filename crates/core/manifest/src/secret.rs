//! Reads `[secret.<name>]`.

use std::ops::RangeInclusive;
use std::path::Path;

use synod_spec::SecretSource;
use synod_text::parse_size;
use synod_toml::{TomlEntry, TomlNode};

use crate::name::{check_name, is_env_name};
use crate::reader::ManifestReader;
use crate::section::{ManifestSection, SectionKeys};

pub(crate) const SECRET_SOURCES: [&str; 3] = ["env", "file", "generate"];
const SECRET_KEYS: SectionKeys = SectionKeys { supported: &SECRET_SOURCES, planned: &[] };

const GENERATE_RANGE: RangeInclusive<u32> = 8..=1024;

pub(crate) fn read_secret(
    reader: &ManifestReader<'_>,
    entry: &TomlEntry,
    base: &Path,
) -> Option<SecretSource> {
    check_name(reader, entry, "secret");
    let section = ManifestSection::open(reader, &entry.node, &SECRET_KEYS)?;
    let Some(origin) = section.one_of(&SECRET_SOURCES) else { return Some(SecretSource::Command) };
    match origin.key.as_str() {
        "env" => read_variable(reader, &origin.node).map(SecretSource::Env),
        "file" => reader.path(&origin.node, base).map(SecretSource::File),
        _ => read_size(reader, &origin.node).map(|bytes| SecretSource::Generate { bytes }),
    }
}

fn read_variable(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<String> {
    let name = reader.string(node)?;
    let message = if !is_env_name(&name) {
        "is not a valid variable name".to_owned()
    } else if matches!(name.as_str(), "HOME" | "PATH") || name.starts_with("SYNOD_") {
        // A secret's variable is removed from the environment of the daemon.
        format!("{name} cannot hold a secret, because the daemon needs it")
    } else {
        return Some(name);
    };
    reader.report_help(node, message, "name a variable of `synod up`: env = \"DB_PASSWORD\"");
    None
}

fn read_size(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<u32> {
    let size = if node.as_str().is_some() { parse_size(&reader.string(node)?) } else { None };
    let bytes = size.and_then(|size| u32::try_from(size).ok());
    let bytes = bytes.filter(|bytes| GENERATE_RANGE.contains(bytes));
    if bytes.is_none() {
        let (min, max) = GENERATE_RANGE.into_inner();
        let message = format!("must be a size from {min}B to {max}B");
        reader.report_help(node, message, "the number of random bytes: generate = \"32B\"");
    }
    bytes
}
