//! Derives an OpenAPI operation from a handler's signature.

use axum::extract::{Path, State};
use axum::response::Response;
use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use schemars::JsonSchema;

use super::ApiOperation;
use crate::bulk::TelemetryJson;
use crate::extract::{AppName, JsonBody, QueryParams, RawBody, ServiceName};
use crate::json::Json;
use crate::problem::Problem;

/// An argument or the result of a handler.
pub trait OperationPart {
    fn describe(operation: ApiOperation<'_>) -> ApiOperation<'_> {
        operation
    }
}

// The route's path already describes these.
impl OperationPart for AppName {}
impl<T> OperationPart for axum::Extension<T> {}
impl<T> OperationPart for Path<T> {}
impl<T> OperationPart for Result<Path<T>, axum::extract::rejection::PathRejection> {}
impl OperationPart for ServiceName {}
impl<T> OperationPart for State<T> {}

// These are untyped, so the route table describes them.
impl OperationPart for axum::body::Body {}
impl OperationPart for Bytes {}
impl OperationPart for HeaderMap {}
impl OperationPart for RawBody {}
impl OperationPart for Response {}
impl OperationPart for http::Uri {}

impl<T: JsonSchema> OperationPart for QueryParams<T> {
    fn describe(operation: ApiOperation<'_>) -> ApiOperation<'_> {
        operation.query::<T>()
    }
}

impl<T: JsonSchema> OperationPart for JsonBody<T> {
    fn describe(operation: ApiOperation<'_>) -> ApiOperation<'_> {
        operation.body::<T>()
    }
}

impl<T: JsonSchema> OperationPart for Json<T> {
    fn describe(operation: ApiOperation<'_>) -> ApiOperation<'_> {
        operation.json::<T>(200)
    }
}

impl<T: JsonSchema> OperationPart for TelemetryJson<T> {
    fn describe(operation: ApiOperation<'_>) -> ApiOperation<'_> {
        operation.json::<synod_api::TelemetryResult<T>>(200)
    }
}

impl OperationPart for StatusCode {
    fn describe(operation: ApiOperation<'_>) -> ApiOperation<'_> {
        operation.empty()
    }
}

impl<T: OperationPart> OperationPart for (StatusCode, T) {
    fn describe(operation: ApiOperation<'_>) -> ApiOperation<'_> {
        T::describe(operation)
    }
}

impl<T: OperationPart> OperationPart for Result<T, Problem> {
    fn describe(operation: ApiOperation<'_>) -> ApiOperation<'_> {
        T::describe(operation)
    }
}

/// A handler with these arguments.
pub trait HandlerSignature<Arguments> {
    fn describe(operation: ApiOperation<'_>) -> ApiOperation<'_>;
}

macro_rules! signature {
    ($($argument:ident),+) => {
        impl<H, R, $($argument: OperationPart),+> HandlerSignature<($($argument,)+)> for H
        where
            H: Fn($($argument),+) -> R,
            R: Future<Output: OperationPart>,
        {
            fn describe(operation: ApiOperation<'_>) -> ApiOperation<'_> {
                $(let operation = $argument::describe(operation);)+
                <R::Output as OperationPart>::describe(operation)
            }
        }
    };
}

signature!(A);
signature!(A, B);
signature!(A, B, C);
signature!(A, B, C, D);
signature!(A, B, C, D, E);
signature!(A, B, C, D, E, F);
