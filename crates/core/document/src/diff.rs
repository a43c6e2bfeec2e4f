//! Line diffs.

use std::time::Duration;

use similar::TextDiff;

/// After this time, the diff is still correct but may not be minimal.
const SEARCH_TIMEOUT: Duration = Duration::from_millis(200);

/// Returns the hunks of a unified diff, without file headers. Empty if the texts are equal.
pub fn unified_diff(old: &str, new: &str) -> String {
    TextDiff::configure().timeout(SEARCH_TIMEOUT).diff_lines(old, new).unified_diff().to_string()
}
