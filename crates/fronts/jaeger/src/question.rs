//! What a search is asked for.

use std::collections::BTreeMap;

use serde_json::Value;
use synod_telemetry::{SpanStatus, TraceQuery};

use crate::duration::micros;
use crate::refusal::Refusal;

/// So many traces are found when nobody says.
const LIMIT: usize = 100;

/// Reads the parameters of a search.
pub(crate) fn read(parameters: Vec<(String, String)>) -> Result<TraceQuery, Refusal> {
    let mut query = TraceQuery { limit: LIMIT, ..TraceQuery::default() };
    for (name, value) in parameters.into_iter().filter(|(_, value)| !value.is_empty()) {
        let wrong = |what| Refusal::question(format!("{name}={value} is not {what}"));
        let duration = || micros(&value).ok_or_else(|| wrong("a duration, such as 1.2s or 100ms"));
        let number = || number(&name, &value);
        match &*name {
            "service" => query.service = Some(value),
            "operation" => query.operation = Some(value),
            "minDuration" => query.duration_us_min = Some(duration()?),
            "maxDuration" => query.duration_us_max = Some(duration()?),
            "start" => query.since_us = Some(number()?),
            // Jaeger counts the end in.
            "end" => query.until_us = Some(number()?.saturating_add(1)),
            "limit" => query.limit = usize::try_from(number()?).unwrap_or(usize::MAX),
            "tag" => {
                let (tag, value) = value.split_once(':').ok_or_else(|| wrong("NAME:VALUE"))?;
                add_tag(&mut query, tag, value.to_owned())?;
            }
            "tags" => {
                let tags: BTreeMap<String, Value> = serde_json::from_str(&value)
                    .map_err(|_| wrong("a JSON object, such as {\"error\": \"true\"}"))?;
                for (tag, value) in tags {
                    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                    add_tag(&mut query, &tag, text)?;
                }
            }
            _ => {}
        }
    }
    match query.service {
        Some(_) => Ok(query),
        None => Err(Refusal::question("parameter 'service' is required")),
    }
}

pub(crate) fn number(name: &str, value: &str) -> Result<u64, Refusal> {
    value.parse().map_err(|_| Refusal::question(format!("{name}={value} is not a number")))
}

/// Some of Jaeger's tags are no attributes in OpenTelemetry.
fn add_tag(query: &mut TraceQuery, name: &str, value: String) -> Result<(), Refusal> {
    match (name, &*value) {
        ("error", "true") | ("otel.status_code", "ERROR") => query.status = Some(SpanStatus::Error),
        ("error", "false") => query.status = Some(SpanStatus::Ok),
        ("span.kind" | "otel.status_code" | "otel.status_description", _) => {
            return Err(Refusal::question(format!("traces cannot be searched by {name}")));
        }
        _ => query.attributes.push((name.to_owned(), value)),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(text: &[(&str, &str)]) -> Result<TraceQuery, Refusal> {
        read(text.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
    }

    #[test]
    fn what_the_data_source_asks_is_understood() {
        let asked = [
            ("service", "web"),
            ("operation", ""),
            ("tags", r#"{"error":"true","http.response.status_code":"503"}"#),
            ("tag", "user:anna:1"),
            ("minDuration", "1.2s"),
            ("start", "10"),
            ("end", "20"),
            ("limit", "20"),
            ("lookback", "custom"),
        ];
        let attributes = [("http.response.status_code", "503"), ("user", "anna:1")];
        let attributes = attributes.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let expected = TraceQuery {
            service: Some("web".into()),
            status: Some(SpanStatus::Error),
            duration_us_min: Some(1_200_000),
            attributes: attributes.into(),
            since_us: Some(10),
            until_us: Some(21),
            limit: 20,
            ..TraceQuery::default()
        };
        assert_eq!(query(&asked), Ok(expected));
    }

    #[test]
    fn what_is_wrong_is_named() {
        let web = ("service", "web");
        for (wrong, told) in [
            (("minDuration", "7"), "minDuration=7 is not a duration"),
            (("limit", "-1"), "limit=-1 is not a number"),
            (("tags", "error=true"), "tags=error=true is not a JSON object"),
            (("tag", "error"), "tag=error is not NAME:VALUE"),
            (("tag", "span.kind:server"), "cannot be searched by span.kind"),
        ] {
            let refusal = format!("{:?}", query(&[web, wrong]));
            assert!(refusal.contains(told), "{refusal}");
        }
        assert!(query(&[("limit", "20")]).is_err());
    }
}
