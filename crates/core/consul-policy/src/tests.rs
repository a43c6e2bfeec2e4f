use std::sync::Arc;

use crate::Access::{Read, Write};
use crate::Resource::{Acl, Key, Service};
use crate::{Authorizer, Rules};

const HCL: &str = r#"
# one
key_prefix "" { policy = "read" } // two
key_prefix "app/" { policy = /* three */ "write" }
key "app/secret" { policy = "deny" }
service "web" { policy = "write", intentions = "deny" }
mesh = "write"
acl = "read"
"#;

fn authorizer(policies: &[&str], default_allow: bool) -> Authorizer {
    Authorizer::new(
        policies.iter().map(|text| Arc::new(Rules::parse(text).unwrap())),
        default_allow,
    )
}

#[test]
fn json_means_the_same_as_hcl() {
    let json = r#"{"key_prefix": {"": {"policy": "read"}, "app/": {"policy": "write"}}, "node": {},
        "key": [{"app/secret": [{"policy": "deny"}]}], "service": {"web": {"policy": "write"}}, "acl": "read"}"#;
    assert_eq!(Rules::parse(json).unwrap(), Rules::parse(HCL).unwrap());
}

#[test]
fn the_most_specific_rule_of_all_policies_applies() {
    let other = r#"key_prefix "app/" { policy = "read" } key "app/secret" { policy = "write" }
        key_prefix "x" { policy = "deny" } key "x" { policy = "read" } key_prefix "xyz" { policy = "read" }"#;
    for policies in [[HCL, other], [other, HCL]] {
        let token = authorizer(&policies, false);
        for (resource, name, expected) in [
            (Key, "app", [true, false]),
            (Key, "app/secret", [false, false]),
            (Key, "app/secrets", [true, true]),
            (Key, "x", [true, false]),
            (Key, "xy", [false, false]),
            (Key, "xyz", [true, false]),
            (Service, "web", [true, true]),
            (Service, "web2", [false, false]),
            (Service, "WEB", [true, true]),
            (Key, "APP/a", [true, false]),
            (Acl, "", [true, false]),
        ] {
            assert_eq!(
                [Read, Write].map(|access| token.allows(resource, access, name)),
                expected,
                "{name}"
            );
        }
    }
}

#[test]
fn allowing_by_default_does_not_grant_acl() {
    let token = authorizer(&[], true);
    assert!(token.allows(Key, Write, "a") && !token.allows(Acl, Read, ""));
}

#[test]
fn a_prefix_is_writable_exactly_if_all_its_keys_are() {
    let names = ["", "a", "ab"];
    let mut rules = Vec::new();
    for name in names {
        for level in ["read", "write", "deny"] {
            rules.extend(
                ["key", "key_prefix"]
                    .map(|kind| format!("{kind} {name:?} {{ policy = {level:?} }}")),
            );
        }
    }
    let count = rules.len();
    for n in 0..2 * count.pow(3) {
        let policies = [n, n / count, n / count / count].map(|n| rules[n % count].as_str());
        let token = authorizer(&policies, n >= count.pow(3));
        for prefix in names {
            let mut keys =
                ["", "z", "a", "az", "ab", "abz"].into_iter().filter(|key| key.starts_with(prefix));
            let expected = keys.all(|key| token.allows(Key, Write, key));
            assert_eq!(
                token.require_write_prefix(prefix).is_ok(),
                expected,
                "{prefix:?} {policies:?}"
            );
        }
    }
}

#[test]
fn errors_name_the_line() {
    for (text, expected) in [
        ("\nkeys \"a\" { policy = \"deny\" }", "line 2: unknown resource"),
        (r#"key "a" { polcy = "deny" }"#, "expected key \"NAME\""),
        (r#"key "a" {}"#, "expected key \"NAME\""),
        (r#"node "a" { policy = "list" }"#, "invalid node policy"),
        (r#"key "a" { policy = "deny""#, "`}` missing"),
        ("acl = read", "double quotes"),
        (&"a {".repeat(1000), "nested"),
        (&" ".repeat(300_000), "256 KiB"),
    ] {
        let error = Rules::parse(text).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn damaged_rules_do_not_panic() {
    for (head, tail) in (0..HCL.len()).map(|at| HCL.split_at(at)) {
        for damaged in [head, tail, &format!("{head}é{tail}")] {
            let _ = Rules::parse(damaged);
        }
    }
}

#[test]
fn the_serialized_form_is_stable() {
    let json = r#"[[[{"resource":"Service","name":"web","exact":true,"level":"Read"}]],false]"#;
    let token: Authorizer = serde_json::from_str(json).unwrap();
    assert!(token.allows(Service, Read, "web") && !token.allows(Service, Read, "db"));
    assert_eq!(serde_json::to_string(&token).unwrap(), json);
}
