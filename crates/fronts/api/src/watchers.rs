//! The watches on a member.

use serde::{Deserialize, Serialize};
use synod_store::KeyRange;

/// The watches on the responding member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Watchers"))]
pub struct WatchList {
    /// The watched ranges, ordered by keyspace and first key. Null for an external store.
    pub watched: Option<Vec<WatchedRange>>,
}

/// Keys that are watched.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Watched"))]
pub struct WatchedRange {
    /// The id of the keyspace.
    pub keyspace: u64,
    /// A key, a prefix followed by `*`, or two bounds with `..` between them.
    pub keys: String,
    /// The number of watchers.
    pub watchers: usize,
    /// The number of watchers that have not read the events sent to them.
    pub slow: usize,
}

impl From<synod_store::WatchedRange> for WatchedRange {
    fn from(watched: synod_store::WatchedRange) -> Self {
        let keys = match &watched.range {
            range if *range == KeyRange::all() => "*".to_owned(),
            KeyRange::From(first) => format!("{}..", first.to_text_lossy()),
            KeyRange::Key(key) => key.to_text_lossy(),
            range @ KeyRange::Span(first, _) if *range == KeyRange::prefix(first.clone()) => {
                format!("{}*", first.to_text_lossy())
            }
            KeyRange::Span(first, end) => {
                format!("{}..{}", first.to_text_lossy(), end.to_text_lossy())
            }
        };
        let synod_store::WatchedRange { keyspace, watchers, slow, .. } = watched;
        Self { keyspace: keyspace.get().into(), keys, watchers, slow }
    }
}
