//! Keys and values that have an older spelling.

use synod_spec::OnDead;

use crate::{app, read, render};

/// Returns a manifest whose subscription `a` ends with `lines`.
fn manifest(lines: &str) -> String {
    format!("app = 'a'\n[service.s]\nrun = 'x'\n[subscription.a]\non = '*'\n{lines}\n")
}

fn errors(lines: &str) -> String {
    let text = manifest(lines);
    render(&text, &read(&text).unwrap_err())
}

#[test]
fn both_spellings_give_same_app() {
    let current = app(&manifest("key = 'id'\nconcurrency = 4\non_dead = 'continue'"));
    assert_eq!(current.subscriptions["a"].concurrency, 4);
    assert_eq!(current.subscriptions["a"].on_dead, OnDead::Continue);
    assert_eq!(current, app(&manifest("key = 'id'\nside_by_side = 4\non_dead = 'go-on'")));
}

#[test]
fn rejects_both_keys_at_once() {
    let output = errors("key = 'id'\nconcurrency = 4\nside_by_side = 4");
    assert!(output.contains("side_by_side: is also set as concurrency"), "{output}");
}

#[test]
fn rejects_other_spelling_in_profile() {
    for (base, profile) in [("concurrency", "side_by_side"), ("side_by_side", "concurrency")] {
        let lines = format!("key = 'id'\n{base} = 4\n[profile.ci.subscription.a]\n{profile} = 2");
        let problems = read(&manifest(&lines)).unwrap_err();
        assert!(problems[0].message.contains("is also set as"), "{problems:?}");
    }
}

#[test]
fn errors_name_key_as_written() {
    for key in ["concurrency", "side_by_side"] {
        let output = errors(&format!("{key} = 4"));
        assert!(output.contains(&format!("subscription.a.{key}: requires key")), "{output}");
    }
}

#[test]
fn hints_show_only_current_spellings() {
    let output = errors("unknown = 1\non_dead = 'skip'");
    assert!(output.contains("concurrency") && output.contains("\"continue\""), "{output}");
    assert!(!output.contains("side_by_side") && !output.contains("go-on"), "{output}");
}

#[test]
fn alias_is_unknown_in_other_tables() {
    let output = errors("[events]\nside_by_side = 4");
    assert!(output.contains("events.side_by_side: unknown key"), "{output}");
}
