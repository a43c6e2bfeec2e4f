//! Request handling shared by HTTP and gRPC.

use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use synod_otlp_proto::common::v1::any_value::Value;
use synod_otlp_proto::common::v1::{AnyValue, KeyValue};
use synod_otlp_proto::resource::v1::Resource;
use synod_telemetry::{IngestResult, OtlpBatch, TelemetrySource, WRITER_ATTRIBUTE};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use crate::error::ExportError;
use crate::message::{self, PayloadFormat};
use crate::signal::OtlpSignal;
use crate::sink::TelemetrySink;

/// Total size of the requests that are being read or are waiting to be decoded.
const MEMORY_BUDGET_BYTES: usize = 32 << 20;

/// A claimed service name is copied into every resource of its request.
const CLAIMED_NAME_BYTES_MAX: usize = 256;

pub(crate) struct RequestDecoder {
    /// One permit per buffered byte.
    memory_budget: Semaphore,
    /// Limits decoding to one request at a time, because a decoded request is several times larger.
    decode_permit: Arc<Semaphore>,
}

impl RequestDecoder {
    pub(crate) fn new() -> Self {
        let (memory_budget, decode_permit) =
            (Semaphore::new(MEMORY_BUDGET_BYTES), Arc::new(Semaphore::new(1)));
        Self { memory_budget, decode_permit }
    }

    /// Reads `body`, and passes it to `decode` on a blocking thread.
    pub(crate) async fn run(
        &self,
        body: Body,
        decode: impl FnOnce(Bytes) -> Result<IngestResult, ExportError> + Send + 'static,
    ) -> Result<IngestResult, ExportError> {
        let (received, _reservation) = message::receive(body, &self.memory_budget).await?;
        let decode_permit = Arc::clone(&self.decode_permit)
            .acquire_owned()
            .await
            .expect("semaphore is never closed");
        let decode = move || {
            // Hold the permit until decoding ends, even if the request is cancelled.
            let _permit = decode_permit;
            decode(received)
        };
        spawn_blocking(decode).await.unwrap_or(Err(ExportError::Internal))
    }
}

pub(crate) struct ExportHandler {
    sink: TelemetrySink,
    decoder: RequestDecoder,
}

impl ExportHandler {
    pub(crate) fn new(sink: TelemetrySink) -> Self {
        Self { sink, decoder: RequestDecoder::new() }
    }

    /// Reads `body`, gets its message with `extract`, and stores and forwards the batch.
    pub(crate) async fn ingest(
        &self,
        signal: OtlpSignal,
        format: PayloadFormat,
        source: Option<TelemetrySource>,
        body: Body,
        extract: impl FnOnce(Bytes) -> Result<Bytes, ExportError> + Send + 'static,
    ) -> Result<IngestResult, ExportError> {
        let sink = self.sink.clone();
        let decode_and_store = move |received| {
            let mut batch = signal.decode(format, &extract(received)?)?;
            let source = source.map(|source| apply_source(&mut batch, source));
            Ok(sink.ingest(source.as_ref(), batch))
        };
        self.decoder.run(body, decode_and_store).await
    }
}

/// Overwrites the batch's resource attributes with the authenticated sender. A one-off command with
/// an app-wide token belongs to no service, so it keeps the service name that it claims.
fn apply_source(batch: &mut OtlpBatch, mut source: TelemetrySource) -> TelemetrySource {
    if let OtlpBatch::Metrics(all) = batch {
        let resources = all.iter_mut().filter_map(|part| part.resource.as_mut());
        resources.for_each(|resource| keep_writer_id(resource, &source.instance));
    }
    let mut resources: Vec<&mut Option<Resource>> = match batch {
        OtlpBatch::Logs(all) => all.iter_mut().map(|part| &mut part.resource).collect(),
        OtlpBatch::Metrics(all) => all.iter_mut().map(|part| &mut part.resource).collect(),
        OtlpBatch::Traces(all) => all.iter_mut().map(|part| &mut part.resource).collect(),
    };
    if source.service.is_empty() {
        let claimed = resources.first().and_then(|resource| resource.as_ref());
        let name = claimed.and_then(|it| string_attribute(it, "service.name")).unwrap_or("command");
        source.service = name
            .char_indices()
            .take_while(|(at, _)| *at < CLAIMED_NAME_BYTES_MAX)
            .map(|(_, char)| char)
            .collect();
    }
    let source_attributes = [
        ("service.namespace", &source.app),
        ("service.name", &source.service),
        ("service.instance.id", &source.instance),
    ];
    let source_attributes =
        source_attributes.into_iter().filter(|(_, value)| !value.is_empty()).collect::<Vec<_>>();
    for resource in &mut resources {
        let attributes = &mut resource.get_or_insert_default().attributes;
        attributes.retain(|claimed| source_attributes.iter().all(|(name, _)| claimed.key != *name));
        attributes.extend(source_attributes.iter().map(|(name, value)| KeyValue {
            key: (*name).to_owned(),
            value: Some(AnyValue { value: Some(Value::StringValue((*value).clone())) }),
            ..KeyValue::default()
        }));
    }
    source
}

/// Preserves a process's own instance id, which tells its series from those of other workers.
fn keep_writer_id(resource: &mut Resource, instance: &str) {
    const ID: &str = "service.instance.id";
    if string_attribute(resource, ID) != Some(instance)
        && let Some(claimed) = resource.attributes.iter().find(|attribute| attribute.key == ID)
    {
        let writer = KeyValue { key: WRITER_ATTRIBUTE.to_owned(), ..claimed.clone() };
        resource.attributes.retain(|attribute| attribute.key != WRITER_ATTRIBUTE);
        resource.attributes.push(writer);
    }
}

fn string_attribute<'a>(resource: &'a Resource, name: &str) -> Option<&'a str> {
    let found = resource.attributes.iter().find(|attribute| attribute.key == name)?;
    match found.value.as_ref()?.value.as_ref()? {
        Value::StringValue(text) => Some(text),
        _ => None,
    }
}
