//! Row filters, and the block summaries that let a search skip blocks.

use std::collections::HashMap;
use std::ops::{Range, RangeInclusive};

use xxhash_rust::xxh3::xxh3_64;

use crate::rows::{Columns, RowKey};

/// Maximum number of groups in a block header. Beyond it, groups are merged by replacing names with
/// wildcards.
const GROUPS_MAX: usize = 256;

#[derive(Clone, Debug)]
pub(crate) struct RowFilter<'a> {
    pub(crate) app: Option<&'a str>,
    pub(crate) service: Option<&'a str>,
    /// Whether rows without an app or service also match.
    pub(crate) include_unscoped: bool,
    pub(crate) name: Option<&'a str>,
    pub(crate) level: RangeInclusive<u8>,
    pub(crate) duration_us: RangeInclusive<u64>,
    pub(crate) at_us: Range<u64>,
    pub(crate) trace: Option<[u8; 16]>,
    pub(crate) attributes: &'a [(String, String)],
    pub(crate) text: Option<&'a str>,
}

impl Default for RowFilter<'_> {
    fn default() -> Self {
        Self {
            app: None,
            service: None,
            include_unscoped: false,
            name: None,
            level: 0..=u8::MAX,
            duration_us: 0..=u64::MAX,
            at_us: 0..u64::MAX,
            trace: None,
            attributes: &[],
            text: None,
        }
    }
}

impl RowFilter<'_> {
    pub(crate) fn matches(&self, key: &RowKey) -> bool {
        let matches = |expected: Option<&str>, actual: &str| {
            expected.is_none_or(|expected| {
                expected == actual || self.include_unscoped && actual.is_empty()
            })
        };
        matches(self.app, &key.app)
            && matches(self.service, &key.service)
            && self.name.is_none_or(|name| name == key.name)
            && self.level.contains(&key.level)
    }
}

/// Summarizes the rows of a block that share name hashes and a level. Hash 0 is a wildcard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RowGroup {
    pub(crate) app: u32,
    pub(crate) service: u32,
    pub(crate) name: u32,
    pub(crate) level: u8,
    pub(crate) longest_us: u64,
}

/// Summarizes a block's rows as groups.
pub(crate) fn groups(columns: &Columns) -> Vec<RowGroup> {
    let mut longest = vec![0; columns.keys.len()];
    for (key, duration) in columns.key_index.iter().zip(&columns.duration_us) {
        let longest = &mut longest[usize::from(*key)];
        *longest = (*longest).max(*duration);
    }
    let exact = columns.keys.iter().zip(longest).map(|(key, longest_us)| RowGroup {
        app: hash(&key.app),
        service: hash(&key.service),
        name: hash(&key.name),
        level: key.level,
        longest_us,
    });
    let mut groups = merged(exact);
    if groups.len() > GROUPS_MAX {
        groups = merged(groups.iter().map(|group| RowGroup { name: 0, ..*group }));
    }
    if groups.len() > GROUPS_MAX {
        groups = merged(groups.iter().map(|group| RowGroup { app: 0, service: 0, ..*group }));
    }
    groups
}

fn merged(groups: impl Iterator<Item = RowGroup>) -> Vec<RowGroup> {
    let mut merged = HashMap::new();
    for group in groups {
        let longest =
            merged.entry((group.app, group.service, group.name, group.level)).or_insert(0);
        *longest = group.longest_us.max(*longest);
    }
    let group = |((app, service, name, level), longest_us)| RowGroup {
        app,
        service,
        name,
        level,
        longest_us,
    };
    let mut groups: Vec<_> = merged.into_iter().map(group).collect();
    groups.sort_unstable_by_key(|group| (group.app, group.service, group.name, group.level));
    groups
}

/// A [`RowFilter`] with hashed names, for matching against [`RowGroup`]s.
#[derive(Clone, Debug)]
pub(crate) struct GroupFilter {
    app: Option<u32>,
    service: Option<u32>,
    name: Option<u32>,
    include_unscoped: bool,
    empty_hash: u32,
    level: RangeInclusive<u8>,
    duration_us_min: u64,
}

impl GroupFilter {
    pub(crate) fn new(filter: &RowFilter<'_>) -> Self {
        Self {
            app: filter.app.map(hash),
            service: filter.service.map(hash),
            name: filter.name.map(hash),
            include_unscoped: filter.include_unscoped,
            empty_hash: hash(""),
            level: filter.level.clone(),
            duration_us_min: *filter.duration_us.start(),
        }
    }

    pub(crate) fn may_match(&self, group: &RowGroup) -> bool {
        let matches = |expected: Option<u32>, actual: u32| {
            expected.is_none_or(|expected| {
                expected == actual
                    || actual == 0
                    || self.include_unscoped && actual == self.empty_hash
            })
        };
        self.level.contains(&group.level)
            && group.longest_us >= self.duration_us_min
            && matches(self.service, group.service)
            && matches(self.name, group.name)
            && matches(self.app, group.app)
    }
}

/// Hashes a name. The result is never 0, which is the wildcard.
pub(crate) fn hash(name: &str) -> u32 {
    (xxh3_64(name.as_bytes()) as u32).max(1)
}
