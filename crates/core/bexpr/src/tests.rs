use serde_json::json;

use crate::{Filter, FilterError};

fn evaluate(text: &str) -> Result<bool, FilterError> {
    Filter::parse(text)?.matches(&json!({
        "ID": "web-1",
        "Port": 80,
        "Override": false,
        "Tags": ["v2", "a b"],
        "NodeMeta": null,
        "Service": { "Meta": { "env": "prod", "a.b": "é\"" }, "Proxy": {} },
        "Checks": [{ "Status": "passing" }, { "Status": "warning" }],
    }))
}

const TRUE: &str = r#"ID == "web-1"
ID!=web
web in ID
Port == 80 and Port == "80" and Port != -1
Override == false
v2 in Tags and v not in Tags and nothing not in Tags
Tags contains `a b` and Tags not contains a
Tags is not empty and NodeMeta is empty
env in Service.Meta and Service.Meta.env == prod
Service.Meta["a.b"] == "\u00e9\""
Service.Meta.other != "" and NodeMeta.rack != a
Service.Kind == "" and Service.Proxy.DestinationServiceName is empty
ID matches `^web-\d$` and ID not matches "^eb"
Checks.Status == passing and Checks.Status != passing and not Checks.Status == critical
Port == 80 or Port == 1 and Port == 2
not ((Port == 80 or Port == 1) and Port == 2)
not Port == 80 or Port == 80"#;

#[test]
fn expressions_select_entries() {
    assert_eq!(evaluate(""), Ok(true));
    for text in TRUE.lines() {
        assert_eq!(evaluate(text), Ok(true), "{text}");
        assert_eq!(evaluate(&format!("not ({text})")), Ok(false), "{text}");
    }
}

#[test]
fn errors_name_the_place() {
    for (text, expected) in [
        ("ID = a", "column 4: expected `==`"),
        ("(ID == a", "column 9: expected `)`"),
        ("ID == a AND ID == b", "column 9: expected `and`"),
        ("ID == \"a", "not closed"),
        ("ID matches `(`", "invalid regular expression"),
        ("ID matches `(a{999}){999}`", "invalid regular expression"),
        ("Port == 80 or Prot == 80", "no field \"Prot\""),
        ("Meta.env == prod", "no field \"Meta\""),
        ("Port == http", "not an integer"),
        ("Tags == v2", "use `contains`"),
        (&"(".repeat(1000), "nested"),
        (&"not ".repeat(1000), "nested"),
        (&"ID matches a or ".repeat(40), "regular expressions"),
        (&"a".repeat(20_000), "16 KiB"),
    ] {
        let error = evaluate(text).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn damaged_expressions_do_not_panic() {
    for text in TRUE.lines() {
        for (head, tail) in (0..text.len()).map(|at| text.split_at(at)) {
            for damaged in [head, tail, &format!("{head}é{tail}")] {
                let _ = evaluate(damaged);
            }
        }
    }
}
