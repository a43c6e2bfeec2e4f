//! The core behavior of the Gateway API's `HTTPRoute`, and the protection of paths.

use std::collections::BTreeSet;

use super::{Harness, encode_app, parse_app, row};

#[tokio::test]
async fn matches_hosts_and_paths() {
    let manifest = r#"[route]
        root = { to = "web" }
        prefix = { path = "/a", to = "api" }
        longer = { path = "/a/b/", to = "web" }
        exact = { path = "/a", exact = true, to = "canary" }
        wild = { host = "*.example.test", path = "/x", to = "web" }
        nearer = { host = "*.eu.example.test", to = "api" }
        named = { host = "a.eu.example.test", path = "/only", to = "canary" }
    "#;
    let rows = [
        row("GET /").backend("web"),
        row("GET /a?q=1").backend("canary").path("/a?q=1"),
        row("GET /a/").backend("api"),
        row("GET /a/bc").backend("api"),
        row("GET /a/b").backend("web"),
        row("GET /ab").backend("web"),
        row("GET /A").backend("web"),
        row("GET a.b.example.test/x").backend("web"),
        row("GET example.test/x").status(404),
        row("GET b.example.test/").status(404),
        row("GET a.eu.example.test/x").backend("api"),
        row("GET A.eu.example.test.:81/only").backend("canary"),
    ];
    Harness::start(manifest).await.check(rows).await;
}

#[tokio::test]
async fn ranks_path_then_method_then_headers_then_query() {
    let manifest = r#"[route]
        a-query = { query = { size = "x l" }, respond.body = "query" }
        b-queries = { query = { size = "x l", fit = "slim" }, respond.body = "queries" }
        c-header = { headers = { tier = "gold" }, respond.body = "header" }
        d-tie = { headers = { zone = "eu" }, respond.body = "tie" }
        e-headers = { headers = { tier = "gold", beta = "1" }, respond.body = "headers" }
        f-method = { methods = ["POST", "PUT"], cors.origins = ["*"], respond.body = "method" }
        g-path = { path = "/p", respond.body = "path" }
    "#;
    let gold = |line| row(line).header("Tier", "gold");
    let rows = [
        row("GET /").status(404),
        row("GET /?size=X+L").status(404),
        row("GET /?size=s&size=x+l").status(404),
        row("GET /").header("tier", "Gold").status(404),
        row("GET /?other&size=x%20l&size=s").expect("/text", "query"),
        row("GET /?fit=slim&size=x+l").expect("/text", "queries"),
        gold("GET /?fit=slim&size=x+l").expect("/text", "header"),
        gold("GET /").header("zone", "eu").expect("/text", "header"),
        gold("GET /").header("beta", "1").expect("/text", "headers"),
        gold("PUT /").header("beta", "1").expect("/text", "method"),
        row("OPTIONS /").status(404),
        row("OPTIONS /")
            .header("origin", "http://a.test")
            .header("access-control-request-method", "POST")
            .status(204),
        gold("POST /p").expect("/text", "path"),
    ];
    Harness::start(manifest).await.check(rows).await;
}

#[tokio::test]
async fn rewrites_and_redirects() {
    let manifest = r#"[route]
        strip = { path = "/v1/x", strip = true, to = "api" }
        prefix = { path = "/old/", rewrite.prefix = "/new", to = "api" }
        whole = { path = "/one", rewrite = { path = "/two", host = "inner.test" }, to = "api" }
        host = { path = "/host", redirect = { host = "b.test", status = 302 } }
        scheme = { path = "/scheme", redirect = { scheme = "https", status = 301 } }
        port = { path = "/port", redirect = { port = 80, status = 308 }, strip = true }
        edit = { path = "/edit", to = "api", request_headers = { set.a = "1", add.b = "2", remove = ["c"] } }
    "#;
    let redirect = |path: &str, status, to| {
        row(&format!("GET shop.localhost:81{path}")).status(status).returns("location", to)
    };
    let edit = row("GET /edit").header("a", "0").header("b", "0").header("c", "0");
    let rows = [
        row("GET /v1/x").path("/"),
        row("POST /v1/x/%7e/?q=%2F").body("hi").path("/%7e/?q=%2F").expect("/json/body", "hi"),
        row("GET /%761;p//;q/x//b.test").path("/b.test"),
        row("GET /v1/x/a").via_route("strip").path("/a"),
        row("GET /old").path("/new"),
        row("GET /old/a/").path("/new/a/").forwards("host", "shop.localhost"),
        row("GET /one/a?q").path("/two?q").forwards("host", "inner.test"),
        redirect("/host/a?q", 302, "http://b.test:81/host/a?q"),
        redirect("/scheme", 301, "https://shop.localhost/scheme"),
        redirect("/port//b.test", 308, "http://shop.localhost/b.test"),
        edit.forwards("a", "1").forwards("b", "0, 2").forwards("c", None),
    ];
    Harness::start(manifest).await.check(rows).await;
}

#[tokio::test]
async fn splits_by_weight_and_keeps_sticky_clients() {
    let manifest = r#"[route.split]
        to = [
            { service = "web", weight = 1 },
            { service = "api", weight = 0 },
            { service = "canary", weight = 1 },
        ]
        sticky = "header:user"
    "#;
    let harness = Harness::start(manifest).await;
    let mut backends = BTreeSet::new();
    for user in 0..16 {
        let request = row("GET /").header("user", &user.to_string());
        let response = harness.send(&request).await;
        let backend = response.headers()["x-backend"].to_str().unwrap();
        harness.check([request.backend(backend)]).await;
        backends.insert(backend.to_owned());
    }
    assert_eq!(Vec::from_iter(backends), ["canary", "web"]);
}

const PROTECTED: &str = r#"
    [policy.staff]
    auth.keys.consumers.staff = "secret.key"
    [route]
    site = { to = "web" }
    admin = { path = "/admin", policy = "staff", to = "web" }
    login = { path = "/admin/login", to = "web" }
    preview = { path = "/admin", query = { view = "preview" }, to = "web" }
    report = { path = "/report", exact = true, methods = ["GET"], policy = "staff", to = "web" }
    debug = { path = "/", query = { debug = "on" }, policy = "staff", to = "web" }
    limited = { path = "/search", rate.limit = "100/s", to = "web" }
    strip = { path = "/v1", strip = true, to = "web" }
    alias = { path = "/alias", rewrite.prefix = "/admin", to = "web" }
    wild = { host = "*.example.test", to = "web" }
    other = { path = "/other", strip = true, to = "api" }
    page = { path = "/pages/{id}", aggregate.page = "web:/{id}" }
    vault = { host = "vault.test", policy = "staff", to = "canary" }
    twin = { host = "twin.test", to = "canary" }
"#;

#[tokio::test]
async fn laxer_routes_do_not_reach_protected_paths() {
    let key = "0123456789abcdef0123456789abcdef";
    let harness = Harness::with_secrets(PROTECTED, &[("key", key)]).await;
    let rows = |status, urls: &'static str| {
        urls.split(' ').map(move |url| row(&format!("GET {url}")).status(status))
    };
    for (status, urls) in [
        (200, "/ /Administrator /admin/login/Help /admin?view=preview /report/1 /v1/a /pages/7"),
        (200, "/other/admin a.example.test/search web.shop.localhost/admin twin.test/"),
        (401, "/admin /%61dmin //admin/ /admin;x /admin/login/..;/x SHOP.localhost.:1/admin"),
        (403, "/Admin /admin. /admin%20/x /%2561dmin /admin%3Bx /report/ /Search"),
        (403, "/admin/;x/login /admin/%6cogin /admin/login/%252e%252e/x"),
        (403, "/admin?view=preview&view=all /?debug=off&debug=on /v1?debug=on"),
        (403, "/v1/admin /v1/ADMIN/x /alias/x a.example.test/admin /pages/admin"),
    ] {
        harness.check(rows(status, urls)).await;
    }
    let rows = [
        row("GET /admin/X").header("x-api-key", key).backend("web"),
        row("POST /report"),
        row("HEAD /report").status(403),
        row("get /report").status(403),
        row("GET 127.0.0.1/admin").via_route("admin").status(401),
        row("GET 127.0.0.1/admin").via_route("site").status(403),
        row("GET 127.0.0.1/?debug=on").via_route("site").status(403),
        row("GET 127.0.0.1/").via_route("twin"),
        row("GET vault.test/").via_route("twin").status(403),
    ];
    harness.check(rows).await;
}

#[tokio::test]
async fn broken_protected_route_does_not_fall_through() {
    let manifest = r#"[route]
        site = { to = "web" }
        admin = { path = "/admin", allow = ["127.0.0.1"], to = "api" }
    "#;
    let harness = Harness::start(manifest).await;
    let app = parse_app(manifest);
    let unavailable = || [row("GET /admin/x").status(503), row("GET /")];

    let mut without_target = app.clone();
    without_target.services.remove("api");
    harness.apply(without_target).await;
    harness.check(unavailable()).await;

    // An app that sorts first claims the same path.
    harness.apply(app.clone()).await;
    let mut rival =
        parse_app("[route]\na.respond.body = 'a'\nb = { path = '/admin', respond.body = 'b' }");
    rival.name = "rival".into();
    harness.apply(rival.clone()).await;
    harness.check(unavailable()).await;

    rival.routes.get_mut("b").unwrap().policies.max_body = Some(1);
    harness.apply(rival.clone()).await;
    harness.check(unavailable()).await;

    rival.routes.remove("b");
    harness.apply(rival).await;
    harness.check([row("GET /admin/x").backend("api")]).await;
    harness.put("apps/shop", encode_app(app).replace(r#"["127.0.0.1"]"#, "7")).await;
    harness.check(unavailable()).await;
}
