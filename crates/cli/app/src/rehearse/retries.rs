//! Shortens a trace in which a call was retried while its service restarted.

use std::collections::BTreeSet;

use serde_json::Value;

/// Removes each failed leaf span that repeats an earlier one. Returns how many were removed.
pub(super) fn remove_repeated(trace: &mut Value) -> usize {
    let Some(spans) = trace["spans"].as_array_mut() else { return 0 };
    let parents: BTreeSet<String> =
        spans.iter().map(|span| span["parent_id"].to_string()).collect();
    let (before, mut seen) = (spans.len(), BTreeSet::new());
    spans.retain(|span| {
        let fields = ["parent_id", "service", "name", "status_message"];
        let status = span["attributes"]["http.response.status_code"].to_string();
        span["is_error"] != true
            || parents.contains(&span["span_id"].to_string())
            || seen.insert((fields.map(|field| span[field].to_string()), status))
    });
    before - spans.len()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn folds_only_repeated_failures() {
        let span = |id: u32, error: &str| json!({ "span_id": id, "is_error": !error.is_empty(), "status_message": error });
        let errors = ["", "no ready instance", "no ready instance", "timeout", ""];
        let spans: Vec<Value> = (0..).zip(errors).map(|(id, error)| span(id, error)).collect();
        let mut trace = json!({ "spans": spans });
        assert_eq!(remove_repeated(&mut trace), 1);
        assert_eq!(trace["spans"], json!([spans[0], spans[1], spans[3], spans[4]]));
    }
}
