//! Suggestions for misspelled names.

/// Returns `, did you mean "x"?` for the closest candidate, or `""` if none is close enough.
pub fn did_you_mean<'c>(word: &str, candidates: impl IntoIterator<Item = &'c str>) -> String {
    suggest(word, &mut candidates.into_iter())
}

fn suggest<'c>(word: &str, candidates: &mut dyn Iterator<Item = &'c str>) -> String {
    // Longer words are unlikely to be typos, and are slow to compare.
    const WORD_MAX: usize = 64;
    const CANDIDATES_MAX: usize = 1000;
    if word.len() > WORD_MAX {
        return String::new();
    }
    let distance_if_close = |candidate: &'c str| {
        let distance = strsim::osa_distance(word, candidate);
        let max_distance = (word.len().max(candidate.len()) + 1) / 3;
        (distance <= max_distance).then_some((distance, candidate))
    };
    let candidates = candidates.take(CANDIDATES_MAX);
    match candidates.filter_map(distance_if_close).min() {
        Some((_, nearest)) => format!(", did you mean {nearest:?}?"),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_only_similar_words() {
        assert_eq!(did_you_mean("helth", ["dir", "health"]), ", did you mean \"health\"?");
        assert_eq!(did_you_mean("prots", ["ports", "stop"]), ", did you mean \"ports\"?");
        assert_eq!(did_you_mean("colour", ["dir", "env", "run"]), "");
        assert_eq!(did_you_mean(&"x".repeat(70), ["x"]), "");
    }
}
