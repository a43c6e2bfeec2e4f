//! Matches event types against a subscription's `on`.

/// Patterns of event types. `order.*` matches every type that starts with `order.`, and `*` matches
/// all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TypeFilter(Vec<String>);

impl TypeFilter {
    #[must_use]
    pub fn new(types: &[String]) -> Self {
        Self(types.to_vec())
    }

    #[must_use]
    pub fn matches(&self, kind: &[u8]) -> bool {
        // A record without a type is not an event.
        !kind.is_empty()
            && self.0.iter().any(|pattern| match pattern.strip_suffix('*') {
                Some(prefix) => kind.starts_with(prefix.as_bytes()),
                None => kind == pattern.as_bytes(),
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_matches_any_suffix() {
        let types = TypeFilter::new(&["order.placed".into(), "payment.*".into()]);
        for (kind, expected) in [
            ("order.placed", true),
            ("order.placed.twice", false),
            ("order", false),
            ("payment.made", true),
            ("payment.card.refused", true),
            ("payment", false),
            ("payments.made", false),
        ] {
            assert_eq!(types.matches(kind.as_bytes()), expected, "{kind}");
        }
        assert!(TypeFilter::new(&["*".into()]).matches(b"anything"));
        assert!(!TypeFilter::new(&["*".into()]).matches(b""));
    }
}
