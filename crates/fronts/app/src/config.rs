//! The routes with which a running app reads its configurations.
//!
//! Only `$SYNOD_URL` serves them. The admin API has its own routes for versions and changes.

mod headers;
mod read;
mod spring;

use synod_rest::routes;

use crate::state::AppApi;

routes! {
    #[cfg(feature = "schema")]
    AppApi;
    "config" {
        /// Read a configuration, or wait for it to change
        ///
        /// With `Accept: text/event-stream` the document and its changes come as server-sent events.
        read_config: get "/config/{config}" => read::read,
            header("Last-Event-ID", "Omits the first event if it has this id."),
            json::<serde_json::Value>(200), text("application/toml"), text("application/yaml"),
            text("text/plain"), text("text/event-stream"), not_modified(),
            returns_header("ETag", "A digest of the document."),
            returns_header("X-Synod-Config-Version", "The version's number.");
        /// Read properties as a client of Spring Cloud Config
        read_spring_environment: get "/spring/{application}/{profiles}" => spring::read;
        /// Read properties as a client of Spring Cloud Config that sends a label
        read_labelled_spring_environment: get "/spring/{application}/{profiles}/{label}"
            => spring::read;
    }
}
