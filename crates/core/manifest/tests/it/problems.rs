//! Invalid manifests and their exact error output.
//!
//! Each case in `testdata/problems.txt` has a `### title`, a manifest, `---` and the rendered
//! problems. `SYNOD_REWRITE=1` regenerates the problems; review the diff before committing it.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use synod_manifest::{ManifestOptions, parse};

use crate::{read, read_with, render};

#[test]
fn problems_match_snapshot() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/problems.txt");
    let cases = fs::read_to_string(&path).unwrap();
    let mut actual = String::new();
    for case in cases.split("### ").skip(1) {
        let (title, rest) = case.split_once('\n').unwrap();
        let (text, _) = rest.split_once("---\n").unwrap();
        let problems = read(text).expect_err(title);
        let rendered = render(text, &problems);
        actual.push_str(&format!("### {title}\n{text}---\n{}\n", rendered));
    }
    if std::env::var_os("SYNOD_REWRITE").is_some() {
        fs::write(&path, &actual).unwrap();
    }
    for (actual, expected) in actual.split("### ").zip(cases.split("### ")) {
        assert_eq!(actual, expected);
    }
}

#[test]
fn problem_displays_on_one_line() {
    let problems = read("app = \"shop\"\n\n[service.api]\nrun = \"x\"\nhelth = 1\n").unwrap_err();
    assert_eq!(
        problems[0].to_string(),
        "app.toml:5:1: service.api.helth: unknown key, did you mean \"health\"?"
    );
}

#[test]
fn rejects_unknown_profile_and_var() {
    let text = "app = \"a\"\n[vars]\nlog = 1\n[profile.ci]\n[service.s]\nrun = \"x\"\n";
    let check = |options: ManifestOptions, expect: &str| {
        let problems = read_with(text, &options).unwrap_err();
        assert_eq!(problems.len(), 1);
        assert_eq!(problems[0].to_string(), expect);
    };
    check(
        ManifestOptions { profile: Some("cl".into()), ..ManifestOptions::default() },
        "app.toml:1:1: profile: there is no profile \"cl\", did you mean \"ci\"?",
    );
    let vars = BTreeMap::from([("lag".to_owned(), String::new())]);
    check(
        ManifestOptions { vars, ..ManifestOptions::default() },
        "app.toml:1:1: vars: there is no variable \"lag\" to set, did you mean \"log\"?",
    );
}

#[test]
fn requires_absolute_file_path() {
    for path in ["app.toml", "/", ""] {
        let problems =
            parse("app = \"a\"", Path::new(path), &ManifestOptions::default()).unwrap_err();
        assert!(problems[0].message.contains("the manifest's path"), "{}", problems[0]);
    }
}

#[test]
fn rejects_oversized_manifest() {
    let problems = read(&"#".repeat((1 << 20) + 1)).unwrap_err();
    assert_eq!(
        problems[0].to_string(),
        "app.toml:1:1: a manifest has at most 1048576 bytes, found 1048577"
    );
}

#[test]
fn detects_long_dependency_cycle() {
    let mut text = "app = \"a\"\n[service.s0]\nrun = \"x\"\nneeds = [\"s2999\"]\n".to_owned();
    for index in 1..3000 {
        text.push_str(&format!("[service.s{index}]\nrun = \"x\"\nneeds = [\"s{}\"]\n", index - 1));
    }
    let problems = read(&text).unwrap_err();
    assert_eq!(problems.len(), 1);
    assert!(problems[0].message.starts_with("dependency cycle: s0 -> s2999 -> s2998"));
}

#[test]
fn rejects_deep_nesting() {
    for text in ["x = ".to_owned() + &"[".repeat(100_000), "a.".repeat(100_000) + "b = 1"] {
        assert!(read(&text).is_err());
    }
}
