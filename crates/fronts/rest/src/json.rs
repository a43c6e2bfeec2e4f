//! JSON responses.

use axum::response::{IntoResponse, Response};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, StatusCode};
use serde::Serialize;

/// A JSON response. It ends with a newline, so that a shell prompt starts on its own line.
pub struct Json<T>(pub T);

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        let mut body = Vec::with_capacity(128);
        if let Err(error) = serde_json::to_writer(&mut body, &self.0) {
            return (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response();
        }
        json_response(body)
    }
}

/// Like [`Json`], for a body that is already encoded.
pub fn json_response(mut body: Vec<u8>) -> Response {
    body.push(b'\n');
    ([(CONTENT_TYPE, HeaderValue::from_static("application/json"))], body).into_response()
}
