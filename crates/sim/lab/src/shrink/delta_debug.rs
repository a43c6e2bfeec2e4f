//! Delta debugging on lists.

/// Removes as many items as possible while `still_fails` holds for the rest. Tries to remove the
/// whole list first, then halves, quarters, and so on down to single items.
pub(super) fn minimize<T: Clone>(items: &[T], mut still_fails: impl FnMut(&[T]) -> bool) -> Vec<T> {
    let mut remaining = items.to_vec();
    let mut chunk_size = remaining.len();
    while chunk_size > 0 {
        let mut start = 0;
        while start < remaining.len() {
            let end = (start + chunk_size).min(remaining.len());
            let candidate = [&remaining[..start], &remaining[end..]].concat();
            if still_fails(&candidate) {
                remaining = candidate;
            } else {
                start = end;
            }
        }
        chunk_size /= 2;
    }
    remaining
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_only_required_items() {
        let items: Vec<u32> = (0..1000).collect();
        let mut tests = 0;
        let remaining = minimize(&items, |candidate| {
            tests += 1;
            candidate.contains(&17) && candidate.contains(&803)
        });
        assert_eq!(remaining, [17, 803]);
        assert!(tests < 80, "{tests}");
    }

    #[test]
    fn removes_all_if_none_required() {
        assert!(minimize(&[1, 2, 3], |_| true).is_empty());
    }
}
