//! Bug ids, such as `R56a`.

/// A parsed bug id. Ids sort naturally: `R9`, `R10`, `R10a`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BugId {
    /// An upper-case letter for the subject area.
    pub series: char,
    pub ordinal: u16,
    /// A lower-case letter that distinguishes variants of one bug.
    pub variant: Option<char>,
}

impl BugId {
    #[must_use]
    pub fn parse(id: &str) -> Option<Self> {
        let series = id.chars().next().filter(char::is_ascii_uppercase)?;
        let variant = id.chars().next_back().filter(char::is_ascii_lowercase);
        let digits = &id[1..id.len() - usize::from(variant.is_some())];
        let is_canonical = digits.starts_with(|first: char| ('1'..='9').contains(&first));
        let ordinal = digits.parse().ok().filter(|_| is_canonical)?;
        Some(Self { series, ordinal, variant })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_sort_naturally() {
        let sorted = ["P10", "R9", "R10", "R10a", "R10b", "R11"].map(BugId::parse);
        assert!(sorted.iter().all(Option::is_some) && sorted.is_sorted());
    }

    #[test]
    fn rejects_invalid_ids() {
        for id in ["", "R", "Ra", "r1", "R01", "R+1", "R1ab", "R1A", "R1é", "R70000"] {
            assert_eq!(BugId::parse(id), None, "{id}");
        }
    }
}
