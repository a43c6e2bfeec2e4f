//! Requests the log lines of services.

use anyhow::Result;
use synod_agent::log::{LogFilter, LogQuery};

use crate::{Client, Lines, escaped};

/// Starts the stream of log lines.
pub async fn open(client: &Client, query: &LogQuery) -> Result<Lines> {
    let LogQuery {
        app,
        services,
        instance,
        since_ms,
        filter,
        tail,
        follow,
        whole: _,
        gathering: _,
    } = query;
    let mut path = format!("/v1/apps/{app}/logs?follow={follow}");
    if !services.is_empty() {
        path.push_str(&format!("&service={}", services.join(",")));
    }
    if let Some(instance) = instance {
        path.push_str(&format!("&instance={instance}"));
    }
    if let Some(tail) = tail {
        path.push_str(&format!("&tail={tail}"));
    }
    if let Some(since_ms) = since_ms {
        path.push_str(&format!("&since_ms={since_ms}"));
    }
    let LogFilter { level, text, trace } = filter;
    let level = level.map(|level| format!("{level:?}").to_lowercase());
    for (name, value) in [("level", &level), ("text", text), ("trace", trace)] {
        if let Some(value) = value {
            path.push_str(&format!("&{name}={}", escaped(value)));
        }
    }
    client.stream(&path).await
}
