//! Logs, traces, metrics and the timeline.

use serde_json::Value;
use synod_api::{
    LogLineParams, LogRecordParams, MetricList, MetricParams, TimelineParams, TimelineResponse,
    TraceDetails, TraceParams,
};
use synod_logs::LogQuery;
use synod_telemetry::{LogPage, TracePage};

use super::{ResponseFuture, with_query};
use crate::{AdminClient, JsonLineStream};

impl AdminClient {
    pub fn list_traces(&self, params: &TraceParams) -> ResponseFuture<'_, TracePage> {
        self.fetch(with_query("/v1/traces", params))
    }

    pub fn list_traces_json(&self, params: &TraceParams) -> ResponseFuture<'_, Value> {
        self.fetch(with_query("/v1/traces", params))
    }

    pub fn show_trace(&self, id: &str) -> ResponseFuture<'_, TraceDetails> {
        self.fetch(format!("/v1/traces/{id}"))
    }

    pub fn show_trace_json(&self, id: &str) -> ResponseFuture<'_, Value> {
        self.fetch(format!("/v1/traces/{id}"))
    }

    pub fn list_log_records(&self, params: &LogRecordParams) -> ResponseFuture<'_, LogPage> {
        self.fetch(with_query("/v1/logs", params))
    }

    pub fn list_metrics(&self, params: &MetricParams) -> ResponseFuture<'_, MetricList> {
        self.fetch(with_query("/v1/metrics", params))
    }

    pub fn show_timeline(&self, params: &TimelineParams) -> ResponseFuture<'_, TimelineResponse> {
        self.fetch(with_query("/v1/timeline", params))
    }

    /// Streams a [`synod_logs::LogLine`] for each line that instances printed.
    pub fn read_logs(&self, query: &LogQuery) -> ResponseFuture<'_, JsonLineStream> {
        let LogQuery { app, services, instance, since_ms, filter, tail, follow, .. } =
            query.clone();
        let params = LogLineParams {
            service: (!services.is_empty()).then(|| services.join(",")),
            instance,
            since_ms,
            level: filter.level.map(|level| format!("{level:?}").to_lowercase()),
            text: filter.text,
            trace: filter.trace,
            tail,
            follow,
        };
        let path = with_query(&self.app(&app).path("/logs"), &params);
        Box::pin(async move { self.stream(&path).await })
    }
}
