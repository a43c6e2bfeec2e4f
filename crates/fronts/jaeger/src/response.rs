//! Jaeger's response envelope.

use axum::Json;
use axum::response::{IntoResponse, Response};
use serde::Serialize;

#[derive(Debug, Serialize)]
pub(crate) struct JaegerResponse<T> {
    data: Option<Vec<T>>,
    total: usize,
    limit: usize,
    offset: usize,
    errors: Option<Vec<ErrorEntry>>,
}

#[derive(Debug, Serialize)]
struct ErrorEntry {
    code: u16,
    msg: String,
}

impl<T> JaegerResponse<T> {
    pub(crate) fn new(data: Vec<T>) -> Self {
        Self { data: Some(data), total: 0, limit: 0, offset: 0, errors: None }
    }

    /// Like [`Self::new`], but sets `total`, which Jaeger does only for lists of names.
    pub(crate) fn list(data: Vec<T>) -> Self {
        Self { total: data.len(), ..Self::new(data) }
    }

    pub(crate) fn error(code: u16, msg: String) -> Self {
        let errors = Some(vec![ErrorEntry { code, msg }]);
        Self { data: None, total: 0, limit: 0, offset: 0, errors }
    }

    /// Adds a warning that the result is incomplete.
    pub(crate) fn warn(&mut self, msg: String) {
        self.errors.get_or_insert_default().push(ErrorEntry { code: 206, msg });
    }
}

impl<T: Serialize> IntoResponse for JaegerResponse<T> {
    fn into_response(self) -> Response {
        Json(self).into_response()
    }
}
