use synod_spec::Listener;

use super::*;

fn plan(path: &str, parts: &[(&str, &str)]) -> Result<AggregatePlan, AggregatePlanError> {
    let parts = parts.iter().map(|&(name, path)| {
        let call = Listener { service: "s".into(), port: "http".into(), path: path.into() };
        (name.to_owned(), AggregatePart { call, optional: false, timeout: None })
    });
    AggregatePlan::new(path, &parts.collect())
}

#[test]
fn rejects_invalid_plans() {
    let check = |path, parts: &[(&str, &str)], expected| {
        let message = plan(path, parts).unwrap_err().to_string();
        assert!(message.contains(expected), "{path} {parts:?}: {message}");
    };
    for path in ["/{id}/{id}", "/x{id}", "/{}", "/{a.b}", "/{id"] {
        check(path, &[("a", "/")], "not a valid capture");
    }
    for call in ["/{id", "/id}", "/{}", "/{a.}", "/{{id}}", "/%2{id}", "/a b", "/#x", "{id}"] {
        check("/{id}", &[("a", call)], "not a valid path");
    }
    check("/", &[("a\"", "/")], "not a valid part name");
    check("/", &[("a", "/{id}")], "no segment `{id}`");
    check("/", &[("a", "/{b.id}")], "no part `b`");
    check("/", &[("a", "/{a.id}")], "(a -> a)");
    check("/", &[("a", "/{b.x}"), ("b", "/{c.x}"), ("c", "/?{b.x}")], "(b -> c -> b)");
    let names: Vec<_> = (0..17).map(|n| format!("p{n}")).collect();
    let parts: Vec<_> = names.iter().map(|name| (name.as_str(), "/")).collect();
    check("/", &parts, "has 17");
    plan("/", &parts[1..]).unwrap();
    plan("/", &[("a", "/{b.x}/{c.x}"), ("b", "/{c.x}"), ("c", "/")]).unwrap();
}

#[test]
fn values_cannot_change_the_structure_of_a_target() {
    let long = format!("\"{}\"", "x".repeat(1025));
    for (call, capture, value, expected) in [
        ("/u/{id}", "a%20b%3F", "0", Some("/u/a%20b%3F")),
        ("/u/{id}", "%252e", "0", Some("/u/%252e")),
        ("/u?q={id}&r", "a&b=c+d", "0", Some("/u?q=a%26b%3Dc%2Bd&r")),
        ("/u/{id}", "a%2Fb", "0", None),
        ("/u/{a.v}", "1", r#""ü?#%""#, Some("/u/%C3%BC%3F%23%25")),
        ("/u/{a.v}", "1", "123456789012345678901.10", Some("/u/123456789012345678901.10")),
        ("/u/{a.v.1.w}", "1", r#"[0, {"w": true}]"#, Some("/u/true")),
        ("/u?q={a.v}", "1", r#""../""#, Some("/u?q=..%2F")),
        ("/u?q={a.v}", "1", r#""""#, Some("/u?q=")),
        ("/u/{a.v}", "1", r#""""#, None),
        ("/u/{a.v}", "1", r#"".""#, None),
        ("/u/{a.v}", "1", r#""\u002e.""#, None),
        ("/u/{a.v}", "1", r#""..;x""#, None),
        ("/u/{a.v}", "1", r#""a/b""#, None),
        ("/u/{a.v}", "1", r#""a\\b""#, None),
        ("/u/{a.v}", "1", r#""a\n""#, None),
        ("/u?{a.v}", "1", "null", None),
        ("/u?{a.v}", "1", "[]", None),
        ("/u?{a.v}", "1", "{}", None),
        ("/u?{a.w}", "1", "0", None),
        ("/u?{a.v}", "1", &long, None),
    ] {
        let plan = plan("/p/{id}", &[("a", "/"), ("b", call)]).unwrap();
        let responses = [Some(RawValue::from_string(format!("{{\"v\": {value} }}")).unwrap())];
        let target = plan.parts()[1].target(&format!("/p/{capture}"), &responses);
        assert_eq!(target.ok().as_deref(), expected, "{call} {capture} {value}");
    }
}
