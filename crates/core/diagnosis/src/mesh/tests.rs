use synod_mesh::effective_rules;

use super::*;

const PAY_RULES: &str = "[allow]\npay = ['web POST /charges']\n";

/// `lists` must end in the table of the service `web`.
fn app(lists: &str) -> App {
    let text = format!(
        r#"app = "shop"
        mesh = true
        route.site.to = "web"
        [service.db]
        run = "x"
        ports.sql = {{ port = "auto", proto = "tcp" }}
        [service.pay]
        run = "x"
        needs = ["db"]
        ports.http = "auto"
        {lists}
        run = "x"
        ports.http = "auto""#
    );
    let app = synod_manifest::parse(&text, "/app.toml".as_ref(), &Default::default());
    app.unwrap_or_else(|error| panic!("{text}\n{error:?}"))
}

fn denied([caller, target, port, request]: [&str; 4]) -> MeshEdge {
    let [caller, target, port, request] = [caller, target, port, request].map(str::to_owned);
    let key = EdgeKey { caller, target, port, request, verdict: EdgeVerdict::Denied };
    MeshEdge { key, count: 1, ..MeshEdge::default() }
}

#[test]
fn suggestion_allows_the_calls_and_keeps_the_current_rules() {
    let before = app(&format!("{PAY_RULES}[service.web]"));
    let edges = [
        ["shop/web", "shop/db", "sql", ""],
        ["blog/api", "shop/db", "9000", ""],
        ["shop/web", "shop/pay", "http", "POST /charges"],
        ["shop/web", "shop/pay", "http", "GET /charges/17"],
        ["shop/web", "shop/pay", "http", "GET /charges/0123456789abcdef"],
        ["node.w1", "shop/web", "http", "GET /a"],
        ["shop/pay", "shop/route.site", "", "GET /"],
        ["shop/web", "localhost", "5432", ""],
        ["shop/web", "wiki.localhost", "", ""],
    ]
    .map(denied);
    let text = RuleReview::new(&before).unwrap().suggest(&edges).to_string();
    let expected = r#"[allow]
db = [
  "db",
  "pay",
  "blog/api :9000",  # new, for 1 call
  "web :sql",  # new, for 1 call
]
pay = [
  "web POST /charges",
  "web GET /charges/*",  # new, for 2 calls
]
route.site = [
  "pay",  # new, for 1 call
]
web = [
  "route.site :http",
  "web",
  "node.w1 :http",  # new, for 1 call
]

[service.web]
egress = [
  "*",
  "localhost:5432",  # new, for 1 call
  "wiki.localhost",  # new, for 1 call
]
"#;
    assert_eq!(text, expected);
    let after = app(&text);
    let review = RuleReview::new(&after).unwrap();
    for edge in &edges {
        assert_eq!(review.check(&edge.key, true), Ok(()), "{edge:?}");
    }
    assert_eq!(review.suggest(&edges), RuleSuggestion::default());
    for (target, old) in effective_rules(&before) {
        assert!(effective_rules(&after)[&target].rules.starts_with(&old.rules), "{target}");
    }
}

#[test]
fn text_of_callers_never_changes_other_rules() {
    let before = app(&format!("{PAY_RULES}[service.web]\negress = []"));
    let texts =
        ["*", "**", "a\", \"*", "a\n[x]", "${vars.a}", "\x1b[2J\u{202e}\0", "a b", "..", "%2F"];
    let mut edges = Vec::new();
    for text in texts {
        edges.extend(
            [
                ["shop/web", "shop/pay", "http", &format!("GET /{text}")],
                ["shop/web", "shop/pay", "http", &format!("{text} /a")],
                ["shop/web", "shop/pay", text, ""],
                ["shop/web", &format!("shop/{text}"), "http", ""],
                [&format!("shop/{text}"), "shop/pay", "http", ""],
                ["shop/web", text, "443", ""],
                ["shop/web", "example.org", text, ""],
            ]
            .map(denied),
        );
    }
    edges.push(denied(["shop/web", "*.example.org", "443", ""]));
    let suggestion = RuleReview::new(&before).unwrap().suggest(&edges);
    assert!(suggestion.allow.is_empty() && suggestion.egress.is_empty(), "{suggestion}");
    assert!(suggestion.skipped.len() > 40, "{suggestion}");
    let after = app(&format!("\n{suggestion}{PAY_RULES}[service.web]\negress = []"));
    assert_eq!(after.mesh, before.mesh);
}

#[test]
fn wildcard_resolves_a_denial_unless_it_caused_it() {
    let app = app("[service.web]\negress = ['*']");
    let review = RuleReview::new(&app).unwrap();
    let mut edge = denied(["shop/web", "192.0.2.1", "80", ""]);
    edge.reason = "[service.web] has egress = []".into();
    assert!(!review.still_denies(&edge));
    // Only a node's address is denied by this list.
    edge.reason = "[service.web] has egress = [\"*\"]".into();
    assert!(review.still_denies(&edge));
    assert_eq!(review.missing_rule(&edge.key).as_deref(), Ok("192.0.2.1:80"));
}
