//! Routes with `for`, which apply to the calls at a service's own address.

use std::future::pending;
use std::time::Duration;

use synod_proxy::GatewayRoutes;
use synod_registry::AddressKey;
use synod_routing::{RouteTimeout, RoutingConfig};

use super::{Harness, NODE, Row, parse_app, row};
use crate::support::serve;

/// Creates a row for the stable address of `api`.
fn call(line: &str) -> Row {
    row(line).via(&AddressKey::service("shop", "api", "http").to_string())
}

async fn compiled(harness: &Harness) -> RoutingConfig {
    let routes = GatewayRoutes::read(&harness.store, NODE).await.unwrap();
    assert!(routes.rejected.is_empty(), "{:?}", routes.rejected);
    routes.config
}

#[tokio::test]
async fn routes_apply_once_and_only_at_the_services_addresses() {
    let harness = Harness::start(
        r#"
        [route]
        beta = { for = "api", headers.x-beta = "1", to = "canary" }
        old = { for = "api", path = "/v1", rewrite.prefix = "/v2", request_headers.set.x-old = "1" }
        gone = { for = "api", path = "/gone", methods = "POST", respond.status = 410 }
        onward = { for = "canary", to = "web" }
        site.to = "api"
        "#,
    )
    .await;
    let rows = [
        call("GET /").backend("api"),
        call("GET /").header("x-beta", "1").backend("canary"),
        call("GET /v1/x").backend("api").path("/v2/x").forwards("x-old", "1"),
        call("POST /gone").status(410),
        call("GET /gone").backend("api"),
        row("GET api.shop.localhost/").header("x-beta", "1").backend("canary"),
        row("GET api.shop.localhost/").backend("api"),
        row("GET canary.shop.localhost/").backend("web"),
        row("GET /v1/x").header("x-beta", "1").backend("api").path("/v1/x"),
        row("GET example.org/v1/x").status(404),
    ];
    harness.check(rows).await;
    let address = AddressKey::route("shop", "beta").to_string();
    assert!(compiled(&harness).await.listener(&address).is_none());
    let index = harness.send(&row("GET localhost/").header("accept", "text/html")).await;
    let index = String::from_utf8_lossy(index.body());
    assert!(index.contains("api.shop.localhost") && !index.contains("/gone"), "{index}");

    harness.apply(parse_app("")).await;
    harness.check([call("GET /").header("x-beta", "1").backend("api")]).await;
}

#[tokio::test]
async fn split_reaches_every_target_but_subrequests_skip_it() {
    let harness = Harness::start(
        r#"
        [route]
        split = { for = "api", to = ["web", "canary"], sticky = "header:x-user" }
        page = { path = "/page", aggregate.a = "api:/" }
        "#,
    )
    .await;
    let mut backends = std::collections::BTreeSet::new();
    for user in 0..20 {
        let response = harness.send(&call("GET /").header("x-user", &user.to_string())).await;
        backends.insert(response.headers()["x-backend"].to_str().unwrap().to_owned());
    }
    assert_eq!(Vec::from_iter(backends), ["canary", "web"]);
    harness.check([row("GET /page").expect("/json/a/backend", "api")]).await;
}

#[tokio::test]
async fn attached_and_gateway_routes_do_not_protect_paths_from_each_other() {
    let harness = Harness::start(
        r#"
        [route]
        limit = { for = "api", rate.limit = "2/h" }
        admin = { path = "/admin", to = "api", allow = "192.0.2.1" }
        site.to = "api"
        beta = { for = "web", to = "canary" }
        private = { host = "web.shop.localhost", to = "web", allow = "192.0.2.1" }
        "#,
    )
    .await;
    let rows = [
        call("GET /admin"),
        row("GET api.shop.localhost/admin"),
        call("GET /").status(429).returns("x-synod-cause", "rate_limited"),
        row("GET /"),
        row("GET /Admin").status(403),
        row("GET web.shop.localhost/").status(503),
    ];
    harness.check(rows).await;
}

#[tokio::test]
async fn calls_have_a_time_limit_only_if_the_route_states_one() {
    let harness = Harness::start(
        r#"
        [route]
        a = { for = "api" }
        b = { for = "api", path = "/b", timeout = "30s" }
        c = { for = "api", path = "/c", timeout = "1ms" }
        "#,
    )
    .await;
    harness.register("api", 0, serve(|_| pending()).await).await;
    harness.check([call("GET /c").status(504)]).await;
    let config = compiled(&harness).await;
    let timeout = |name| config.routes().iter().find(|it| it.name == name).unwrap().timeout;
    assert_eq!(timeout("a"), timeout(""));
    assert_eq!(timeout("b"), Some(RouteTimeout::Total(Duration::from_secs(30))));
}
