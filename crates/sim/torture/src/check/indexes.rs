//! Checks that a Consul index never falls, and stands for the same result on every member.

use std::collections::BTreeMap;

use crate::history::IndexRecord;

pub(crate) fn check(reads: &[IndexRecord]) -> Vec<String> {
    let mut by_path: BTreeMap<&str, Vec<&IndexRecord>> = BTreeMap::new();
    reads.iter().for_each(|read| by_path.entry(&read.path).or_default().push(read));
    by_path.into_values().filter_map(check_path).collect()
}

fn check_path(mut reads: Vec<&IndexRecord>) -> Option<String> {
    reads.sort_unstable_by_key(|read| read.index);
    let differs =
        |pair: &&[&IndexRecord]| pair[0].index == pair[1].index && pair[0].body != pair[1].body;
    if let Some(pair) = reads.windows(2).find(differs) {
        return Some(format!("a Consul index has two results: {pair:?}"));
    }
    reads.iter().filter(|read| !read.may_be_stale).find_map(|read| {
        let earlier =
            reads.iter().find(|other| other.completed < read.sent && other.index > read.index)?;
        Some(format!("a Consul index fell from {earlier:?} to {read:?}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_falling_and_ambiguous_indexes() {
        let read = |sent, index, body: &str, may_be_stale| IndexRecord {
            path: "kv/a".into(),
            may_be_stale,
            sent,
            completed: sent + 10,
            index,
            body: body.into(),
        };
        let violation_count = |second| check(&[read(0, 5, "a", false), second]).len();
        assert_eq!(violation_count(read(20, 5, "a", false)), 0);
        assert_eq!(violation_count(read(5, 4, "b", false)), 0, "concurrent");
        assert_eq!(violation_count(read(20, 4, "b", true)), 0, "stale");
        assert_eq!(violation_count(read(20, 4, "b", false)), 1);
        assert_eq!(violation_count(read(20, 5, "b", true)), 1);
    }
}
