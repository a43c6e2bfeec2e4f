//! The responses for one version of a configuration, which all its readers share.

use bytes::Bytes;
use http::HeaderValue;
use serde_json::Value;
use synod_config::ConfigHead;
use synod_document::{ConfigContent, DocumentError};
use synod_rest::{Problem, ProblemKind};
use synod_spec::ConfigFormat;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

pub(crate) struct RenderedConfig {
    pub(crate) head: ConfigHead,
    pub(crate) content: ConfigContent,
    /// The merged document in its own format.
    pub(crate) document: Representation,
    pub(crate) json: Representation,
    pub(crate) event_id: Bytes,
    /// A complete server-sent event.
    pub(crate) event: Bytes,
}

impl RenderedConfig {
    pub(crate) fn new(head: ConfigHead, content: ConfigContent) -> Result<Self, Problem> {
        let text = content.text().map_err(|error| unreadable(&head, &error))?;
        let value = content.value().map_err(|error| unreadable(&head, &error))?.to_string();
        // JSON escapes line breaks, so the document cannot end the event or add fields to it.
        let fields = format!(r#""text":{},"value":{value}"#, Value::from(&*text));
        let (id, version) = (digest("text/event-stream", &fields), head.number);
        Ok(Self {
            document: Representation::new(media_type(content.format), text),
            json: Representation::new("application/json", value + "\n"),
            event: format!("id: {id}\ndata: {{\"version\":{version},{fields}}}\n\n").into(),
            event_id: id.into(),
            head,
            content,
        })
    }
}

/// Versions are immutable, so the head determines the other fields.
impl PartialEq for RenderedConfig {
    fn eq(&self, other: &Self) -> bool {
        self.head == other.head
    }
}

pub(crate) struct Representation {
    pub(crate) content_type: HeaderValue,
    pub(crate) etag: HeaderValue,
    pub(crate) body: Bytes,
}

impl Representation {
    fn new(media_type: &'static str, body: String) -> Self {
        let etag = HeaderValue::try_from(format!("\"{}\"", digest(media_type, &body)));
        let etag = etag.expect("hexadecimal digits fit into a header");
        Self { content_type: HeaderValue::from_static(media_type), etag, body: body.into() }
    }
}

/// Identifies a response by its content. A version number cannot do that, because it names another
/// document after a restore or a change of `from`.
fn digest(media_type: &str, body: &str) -> String {
    format!("{:032x}", xxh3_128_with_seed(body.as_bytes(), xxh3_64(media_type.as_bytes())))
}

fn media_type(format: ConfigFormat) -> &'static str {
    match format {
        ConfigFormat::Json => "application/json",
        ConfigFormat::Properties | ConfigFormat::Text => "text/plain; charset=utf-8",
        ConfigFormat::Toml => "application/toml",
        ConfigFormat::Yaml => "application/yaml",
    }
}

pub(crate) fn unreadable(head: &ConfigHead, error: &DocumentError) -> Problem {
    let ConfigHead { app, name, number, .. } = head;
    let detail = format!("cannot parse version {number} of configuration {app}/{name}: {error}");
    Problem::new(ProblemKind::UnreadableValue, detail)
}
