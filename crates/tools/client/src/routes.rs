//! One typed method per route, named after its operation in `docs/openapi.json`.
//!
//! A method whose name ends in `_json` keeps the response untyped, so that `--output json` prints exactly the fields
//! that the daemon's release sends. The futures are boxed, so that each decoder is compiled once, in this crate.

mod access;
mod apps;
mod certificates;
mod cluster;
mod config;
mod daemon;
mod events;
mod nodes;
mod releases;
mod sagas;
mod secrets;
mod service_commands;
mod subscriptions;
mod telemetry;
mod view;

use std::pin::Pin;

use anyhow::Result;
use http::Method;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::value::to_raw_value;

use crate::{AdminClient, percent_encode};
pub use sagas::decode_saga;

/// The future of a request. Nothing is sent until it is polled.
pub type ResponseFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T>> + Send + 'a>>;

/// The routes of one app.
#[derive(Clone, Copy, Debug)]
pub struct AppClient<'a> {
    client: &'a AdminClient,
    app: &'a str,
}

impl AppClient<'_> {
    fn path(self, rest: &str) -> String {
        format!("/v1/apps/{}{rest}", percent_encode(self.app))
    }
}

impl AdminClient {
    /// Returns the routes of `app`.
    #[must_use]
    pub fn app<'a>(&'a self, app: &'a str) -> AppClient<'a> {
        AppClient { client: self, app }
    }

    fn without_body<T: DeserializeOwned + 'static>(
        &self,
        method: Method,
        path: String,
    ) -> ResponseFuture<'_, T> {
        Box::pin(async move { self.call(method, &path, None::<&()>).await })
    }

    fn with_body<T: DeserializeOwned + 'static>(
        &self,
        method: Method,
        path: String,
        body: &(impl Serialize + ?Sized),
    ) -> ResponseFuture<'_, T> {
        let body = to_raw_value(body);
        Box::pin(async move { self.call(method, &path, Some(&body?)).await })
    }

    fn fetch<T: DeserializeOwned + 'static>(&self, path: String) -> ResponseFuture<'_, T> {
        self.without_body(Method::GET, path)
    }
}

fn discard(response: ResponseFuture<'_, IgnoredAny>) -> ResponseFuture<'_, ()> {
    Box::pin(async { response.await.map(drop) })
}

/// Appends a query string. Parameters that are `None` are omitted.
fn with_query(path: &str, params: &impl Serialize) -> String {
    let query = serde_urlencoded::to_string(params).expect("parameters are flat structs");
    if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") }
}
