//! The responses that a public listener gives before routing.

use http::request::Parts;
use http::{HeaderValue, Response};

use crate::downstream::Downstream;
use crate::response_body::ResponseContent;

/// Returns the listener's own response to a sanitized request, or `None` to route it.
pub(crate) fn intercept(
    _downstream: &Downstream,
    _parts: &Parts,
    _host: &HeaderValue,
) -> Option<Response<ResponseContent>> {
    None
}
