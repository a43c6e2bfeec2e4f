//! Derives the service dependency graph from the newest traces.

use std::collections::{BTreeMap, HashMap};

use serde::Serialize;
use synod_telemetry::{QueryError, Telemetry, TraceQuery};

use crate::error::JaegerError;
use crate::params::parse_number;

/// A sample is enough, because most traces have the same call graph.
const SAMPLE_SIZE: usize = 200;

/// The number of calls from one service to another.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Dependency {
    parent: String,
    child: String,
    call_count: u64,
}

/// Parses the end and length of the time range. Unlike the API's other times, these are in
/// milliseconds.
pub(crate) fn parse_query(parameters: &[(String, String)]) -> Result<TraceQuery, JaegerError> {
    let read = |name: &str| {
        let given = parameters.iter().find(|(key, value)| key == name && !value.is_empty());
        given.map(|(name, value)| parse_number(name, value)).transpose()
    };
    let (end, lookback) = (read("endTs")?, read("lookback")?);
    let since = end.zip(lookback).map(|(end, lookback)| end.saturating_sub(lookback));
    let micros = |ms: u64| ms.saturating_mul(1000);
    let (since_us, until_us) = (since.map(micros), end.map(micros));
    Ok(TraceQuery { since_us, until_us, limit: SAMPLE_SIZE, ..TraceQuery::default() })
}

pub(crate) fn find(
    telemetry: &Telemetry,
    query: &TraceQuery,
) -> Result<Vec<Dependency>, QueryError> {
    let mut calls: BTreeMap<(String, String), u64> = BTreeMap::new();
    for trace in telemetry.sample(std::slice::from_ref(query))? {
        let services: HashMap<_, _> =
            trace.spans.iter().map(|span| (span.span_id, &span.service)).collect();
        for span in &trace.spans {
            let parent = span.parent_id.and_then(|parent| services.get(&parent));
            if let Some(parent) = parent.filter(|parent| ***parent != span.service) {
                *calls.entry(((*parent).clone(), span.service.clone())).or_default() += 1;
            }
        }
    }
    let dependency = |((parent, child), call_count)| Dependency { parent, child, call_count };
    Ok(calls.into_iter().map(dependency).collect())
}
