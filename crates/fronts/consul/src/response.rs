//! Responses and their headers.

use bytes::Bytes;
use http::header::{CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use serde::Serialize;
use synod_serve::ResponseBody;

use crate::error::ConsulError;
use crate::json;

const JSON: HeaderValue = HeaderValue::from_static("application/json");
const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const INDEX: HeaderName = HeaderName::from_static("x-consul-index");
const KNOWN_LEADER: HeaderName = HeaderName::from_static("x-consul-knownleader");
const LAST_CONTACT: HeaderName = HeaderName::from_static("x-consul-lastcontact");
const CONSISTENCY: HeaderName = HeaderName::from_static("x-consul-effective-consistency");

#[derive(Debug, Default)]
pub(crate) struct ConsulResponse {
    status: StatusCode,
    headers: HeaderMap,
    body: Bytes,
}

impl ConsulResponse {
    pub(crate) fn empty() -> Self {
        Self::default()
    }

    pub(crate) fn json<T: Serialize + ?Sized>(value: &T) -> Self {
        match serde_json::to_vec(value) {
            Ok(body) => Self::typed(JSON, body.into()),
            Err(error) => {
                ConsulError::internal(format!("Failed to encode the response: {error}")).into()
            }
        }
    }

    pub(crate) fn text(body: impl Into<Bytes>) -> Self {
        let mut response = Self::typed(TEXT, body.into());
        response.headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        response
    }

    fn typed(content_type: HeaderValue, body: Bytes) -> Self {
        let mut response = Self { body, ..Self::default() };
        response.headers.insert(CONTENT_TYPE, content_type);
        response
    }

    pub(crate) fn with_status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    /// Sets `X-Consul-Index`, which is at least 1.
    pub(crate) fn with_index(mut self, index: u64) -> Self {
        self.headers.insert(INDEX, index.max(1).into());
        self
    }

    /// Sets the headers that say how current a result is.
    pub(crate) fn with_consistency(
        mut self,
        mode: &'static str,
        millis_without_leader: u64,
    ) -> Self {
        let (known_leader, last_contact) = match millis_without_leader {
            0 => ("true", HeaderValue::from_static("0")),
            millis => ("false", millis.into()),
        };
        self.headers.insert(CONSISTENCY, HeaderValue::from_static(mode));
        self.headers.insert(KNOWN_LEADER, HeaderValue::from_static(known_leader));
        self.headers.insert(LAST_CONTACT, last_contact);
        self
    }

    /// Sets a header, unless `value` has control characters. `name` must be in lower case.
    pub(crate) fn with_header(mut self, name: &'static str, value: &str) -> Self {
        if let Ok(value) = HeaderValue::from_str(value) {
            self.headers.insert(name, value);
        }
        self
    }

    pub(crate) fn has_index(&self) -> bool {
        self.headers.contains_key(INDEX)
    }

    /// Indents the body, if it is JSON.
    pub(crate) fn indented(mut self) -> Self {
        if self.headers.get(CONTENT_TYPE) == Some(&JSON) {
            self.body = json::indent(&self.body).into();
        }
        self
    }

    pub(crate) fn into_http(self) -> Response<ResponseBody> {
        let mut response = Response::new(self.body.into());
        *response.status_mut() = self.status;
        *response.headers_mut() = self.headers;
        response
    }
}

impl From<ConsulError> for ConsulResponse {
    fn from(error: ConsulError) -> Self {
        Self::text(error.message).with_status(error.status)
    }
}
