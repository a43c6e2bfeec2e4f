//! What the signature of a handler says about its operation.

use axum::extract::{Path, State};
use axum::response::Response;
use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use schemars::JsonSchema;

use super::Operation;
use crate::bulk::TelemetryJson;
use crate::extract::{AppName, Body, Params, RawBody, ServiceName};
use crate::json::Json;
use crate::problem::Problem;

/// An argument or the result of a handler.
pub trait Part {
    fn describe(operation: Operation<'_>) -> Operation<'_> {
        operation
    }
}

// The path of the route has the parameters of these.
impl Part for AppName {}
impl<T> Part for Path<T> {}
impl Part for ServiceName {}
impl<T> Part for State<T> {}

// These have no type to tell of, so the table of routes describes them.
impl Part for Bytes {}
impl Part for HeaderMap {}
impl Part for RawBody {}
impl Part for Response {}
impl Part for http::Uri {}

impl<T: JsonSchema> Part for Params<T> {
    fn describe(operation: Operation<'_>) -> Operation<'_> {
        operation.query::<T>()
    }
}

impl<T: JsonSchema> Part for Body<T> {
    fn describe(operation: Operation<'_>) -> Operation<'_> {
        operation.body::<T>()
    }
}

impl<T: JsonSchema> Part for Json<T> {
    fn describe(operation: Operation<'_>) -> Operation<'_> {
        operation.json::<T>(200)
    }
}

impl<T: JsonSchema> Part for TelemetryJson<T> {
    fn describe(operation: Operation<'_>) -> Operation<'_> {
        operation.json::<synod_api::TelemetryResult<T>>(200)
    }
}

impl Part for StatusCode {
    fn describe(operation: Operation<'_>) -> Operation<'_> {
        operation.empty()
    }
}

impl<T: Part> Part for (StatusCode, T) {
    fn describe(operation: Operation<'_>) -> Operation<'_> {
        T::describe(operation)
    }
}

impl<T: Part> Part for Result<T, Problem> {
    fn describe(operation: Operation<'_>) -> Operation<'_> {
        T::describe(operation)
    }
}

/// A handler with these arguments.
pub trait Signature<Arguments> {
    fn describe(operation: Operation<'_>) -> Operation<'_>;
}

macro_rules! signature {
    ($($argument:ident),+) => {
        impl<H, R, $($argument: Part),+> Signature<($($argument,)+)> for H
        where
            H: Fn($($argument),+) -> R,
            R: Future<Output: Part>,
        {
            fn describe(operation: Operation<'_>) -> Operation<'_> {
                $(let operation = $argument::describe(operation);)+
                <R::Output as Part>::describe(operation)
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
