//! The stored records of a configuration, and their keys.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use synod_controller::{ChangeNote, VersionedRecord};
use synod_document::ConfigContent;
use synod_store::Revision;

pub(crate) const HEADS: &str = "configs/";
const VERSIONS: &str = "config-versions/";

/// Identifies the current version of a configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigHead {
    pub app: String,
    pub name: String,
    pub number: u64,
    /// The revision that wrote the head. It can advance while `number` stays the same.
    pub revision: Revision,
}

/// An immutable version of a configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigVersion {
    /// Counts from 1.
    pub number: u64,
    pub content: ConfigContent,
    pub note: ChangeNote,
    /// The head's `sources` when this version was written.
    #[serde(default)]
    pub(crate) sources: BTreeMap<String, String>,
}

/// The stored form of a head. It is never deleted, so numbers are never reused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HeadRecord {
    pub(crate) number: u64,
    /// The digest of each part of the content that the last apply sent.
    pub(crate) sources: BTreeMap<String, String>,
}

impl VersionedRecord for HeadRecord {
    /// The app and the name.
    type Key = (String, String);

    fn parse_key(key: &str) -> Option<Self::Key> {
        let (app, name) = key.strip_prefix(HEADS)?.split_once('/')?;
        Some((app.to_owned(), name.to_owned()))
    }
}

impl VersionedRecord for ConfigVersion {
    type Key = u64;

    fn parse_key(key: &str) -> Option<u64> {
        key.strip_prefix(VERSIONS)?.rsplit_once('/')?.1.parse().ok()
    }
}

pub(crate) fn head_key(app: &str, name: &str) -> String {
    format!("{HEADS}{app}/{name}")
}

pub(crate) fn version_prefix(app: &str, name: &str) -> String {
    format!("{VERSIONS}{app}/{name}/")
}

/// Pads the number, so that keys sort numerically.
pub(crate) fn version_key(app: &str, name: &str, number: u64) -> String {
    format!("{}{number:020}", version_prefix(app, name))
}

#[cfg(test)]
mod tests {
    use synod_spec::ConfigFormat;

    use super::*;

    fn content() -> ConfigContent {
        ConfigContent {
            format: ConfigFormat::Yaml,
            base: "a: 1".into(),
            profiles: [("prod".into(), "a: 2".into())].into(),
            active: vec!["prod".into()],
            schema: Some("{}".into()),
        }
    }

    fn check<R: VersionedRecord + PartialEq>(key: &str, record: &R, golden: &str) {
        assert_eq!(String::from_utf8(record.encode()).unwrap(), golden);
        assert_eq!(&R::decode(&R::parse_key(key).unwrap(), golden.as_bytes()).unwrap(), record);
    }

    #[test]
    fn version_matches_golden_bytes() {
        let note = ChangeNote::new(Some("ci".into()), Some("sale".into()), 5);
        let key = version_key("shop", "prices", 7);
        assert_eq!(key, "config-versions/shop/prices/00000000000000000007");
        let golden = r#"{"number":7,"content":{"format":"yaml","base":"a: 1","profiles":{"prod":"a: 2"},"active":["prod"],"schema":"{}"},"note":{"author":"ci","message":"sale","at_ms":5},"sources":{"base":"e5"}}"#;
        let sources = [("base".into(), "e5".into())].into();
        check(&key, &ConfigVersion { number: 7, content: content(), note, sources }, golden);
    }

    /// With other digests, the first `up` after an upgrade would undo every `config set`.
    #[test]
    fn head_matches_golden_bytes() {
        let key = head_key("shop", "prices");
        assert_eq!(key, "configs/shop/prices");
        let golden = r#"{"number":7,"sources":{"active profiles":"24c9e0f7e19bb3c89b94582ab6bf7ce5","base":"e5777fd306f4804b15169781c591280e","profile prod":"e630c33d20ff59547363dfbf5514ad69","schema":"6218ce20343aff200cffbcb0cd9ca06c"}}"#;
        check(&key, &HeadRecord { number: 7, sources: crate::source::digests(&content()) }, golden);
    }
}
