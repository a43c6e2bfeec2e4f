//! Generates `docs/openapi.json` from the route tables. Only tests compile this module.
//!
//! `UPDATE_OPENAPI=1 cargo test -p synod-http --lib openapi` rewrites the file; review the diff
//! before committing it. `tests/it/openapi.rs` checks the file against a running API.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{env, fs};

use serde::Serialize;
use serde_json::{Value, json};
use synod_api::{ConsoleLink, ConsoleUser};
use synod_rest::openapi::{ApiOperation, SchemaRegistry, shapes};

use crate::cluster::{self, revision};
use crate::router;

const DESCRIPTION: &str = "The admin API of a Synod daemon, and the app API that instances find at \
    `$SYNOD_URL`. Operations whose id begins with `admin_` are the app API's as the admin API serves \
    them. Within `/v1`, responses only gain fields: ignore those that you do not know.";

/// An OpenAPI document, with its fields in the conventional order.
#[derive(Serialize)]
struct OpenApiDocument {
    openapi: &'static str,
    info: Value,
    servers: Value,
    security: Value,
    paths: BTreeMap<String, BTreeMap<&'static str, Value>>,
    components: Value,
}

fn document() -> OpenApiDocument {
    let schemas = SchemaRegistry::default();
    let mut paths = BTreeMap::<_, BTreeMap<_, _>>::new();
    for operation in operations(&schemas) {
        let (path, method, operation) = operation.finish();
        paths.entry(path).or_default().insert(method, operation);
    }
    let problem = json!({
        "description": "An error, as a problem document of RFC 9457.",
        "content": { "application/problem+json": { "schema": schemas.response::<shapes::ProblemSchema>() } },
    });
    let bearer = |about: &str| json!({ "type": "http", "scheme": "bearer", "description": about });
    OpenApiDocument {
        openapi: "3.1.0",
        info: json!({
            "title": "Synod",
            "version": "1",
            "description": DESCRIPTION,
            "license": { "name": "Apache-2.0", "identifier": "Apache-2.0" },
        }),
        servers: server("The admin API, on the daemon's `--api-port`.", "http://127.0.0.1:7979"),
        security: json!([{ "adminToken": [] }]),
        paths,
        components: json!({
            "responses": { "Problem": problem },
            "schemas": schemas.finish(),
            "securitySchemes": {
                "adminToken": bearer("`api.token` in the data directory. `api.sock` needs no token."),
                "instanceToken": bearer("`$SYNOD_TOKEN` in an instance's environment."),
            },
        }),
    }
}

/// Returns the operations of all route tables. A forgotten table leaves its `operations()` unused,
/// which fails the lints.
fn operations(schemas: &SchemaRegistry) -> Vec<ApiOperation<'_>> {
    let admin = [
        router::operations,
        crate::certificates::operations,
        crate::fleet::operations,
        crate::secrets::operations,
        cluster::operations,
        revision::operations,
        synod_node_front::access_operations,
        console,
    ];
    let mut all: Vec<_> = admin.iter().flat_map(|table| table(schemas)).collect();
    let shared = synod_app::operations(schemas);
    all.extend(shared.iter().map(|operation| operation.clone().nested("/v1/apps/{app}", "admin_")));
    for operation in shared.into_iter().chain(synod_app::config_operations(schemas)) {
        let mut app_operation = operation.nested("/v1", "");
        app_operation.set("servers", server("The app API, at `$SYNOD_URL`.", "http://127.0.0.1"));
        app_operation.set("security", json!([{ "instanceToken": [] }]));
        all.push(app_operation);
    }
    all
}

/// Returns the console's operations. The console front serves them, so they are in none of this
/// crate's tables.
fn console(schemas: &SchemaRegistry) -> Vec<ApiOperation<'_>> {
    vec![
        ApiOperation::new(schemas, "post", "/v1/console")
            .named("daemon", "create_console_link", &["Create a single-use link to the console"])
            .body::<ConsoleUser>()
            .json::<ConsoleLink>(201),
        ApiOperation::new(schemas, "delete", "/v1/console")
            .named("daemon", "revoke_console", &["Revoke all links and sessions of the console"])
            .empty(),
    ]
}

fn server(description: &str, url: &str) -> Value {
    json!([{ "url": "{url}", "description": description, "variables": { "url": { "default": url } } }])
}

fn crate_path(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

#[test]
fn openapi_file_is_current() {
    let (path, document) = (crate_path("../../../docs/openapi.json"), document());
    if env::var_os("UPDATE_OPENAPI").is_some() {
        let text = serde_json::to_string_pretty(&document).expect("JSON");
        fs::write(&path, text + "\n").expect("the file is writable");
    }
    let file = fs::read(&path).expect("read openapi.json");
    assert!(
        serde_json::from_slice::<Value>(&file).ok() == Some(json!(document)),
        "docs/openapi.json is stale: UPDATE_OPENAPI=1 cargo test -p synod-http --lib openapi"
    );
}

/// These files serve other nodes, or forward documented routes to them.
const INTERNAL_ROUTES: [&str; 5] =
    ["app/src/front.rs", "fleet/local_data.rs", "join.rs", "peer_routes.rs", "relay/standby.rs"];

#[test]
fn every_route_is_in_a_table() {
    let mut paths = vec![crate_path("src"), crate_path("../app/src")];
    while let Some(path) = paths.pop() {
        if let Ok(entries) = fs::read_dir(&path) {
            paths.extend(entries.map(|entry| entry.expect("an entry").path()));
        } else if !path.ends_with("openapi.rs")
            && !INTERNAL_ROUTES.iter().any(|file| path.ends_with(file))
        {
            let text = fs::read_to_string(&path).expect("source code");
            let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
            let has_route = text.contains(".route(") || text.contains("_service(");
            assert!(!has_route, "{} has a route outside `routes!`", path.display());
        }
    }
}
