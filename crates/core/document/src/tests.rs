use proptest::prelude::*;
use serde_json::{Value, json};
use synod_spec::ConfigFormat::{self, Json, Properties, Text, Toml, Yaml};

use super::*;

fn layered(format: ConfigFormat, base: &str, prod: &str) -> ConfigContent {
    let profiles = [("prod".into(), prod.into())].into();
    ConfigContent { profiles, active: vec!["prod".into()], ..ConfigContent::new(format, base) }
}

fn problems(content: ConfigContent, schema: &Value) -> String {
    let content = ConfigContent { schema: Some(schema.to_string()), ..content };
    content.validate().err().map(|error| error.to_string()).unwrap_or_default()
}

#[test]
fn lookups_keep_spelling() {
    let big = "123456789012345678901234567890";
    for (format, text, key, expected) in [
        (Yaml, "a: 1.10", "a", "1.10"),
        (Yaml, "---\na: 007\n---\n", "a", "007"),
        (Yaml, "a: ~", "a", ""),
        (Yaml, "a: {b: 1, b.c: [x, {d: no}]}", "a.b.c.1.d", "no"),
        (Yaml, "a: [[x, y]]", "a[0][1]", "y"),
        (Yaml, "a: &a {x: 1.10}\nb: {<<: *a, y: z}", "b", r#"{"y":"z","x":1.10}"#),
        (Json, &format!("\u{feff}{{\"a\": {big}}}"), "a", big),
        (Toml, "[[a]]\n'b.c' = 1.10", "a.0.b.c", "1.10"),
        (Toml, "\u{feff}a = 2026-01-02", "a", "2026-01-02"),
        (Properties, "a=1\na.b[0]=007", "a.b[0]", "007"),
        (Text, "a: [", "", "a: ["),
    ] {
        assert_eq!(ConfigContent::new(format, text).lookup(key).unwrap(), expected, "{text}");
    }
    let content = ConfigContent::new(Yaml, format!("list: [{big}, 007, '1', !!str 2, no, 1e3]"));
    assert_eq!(content.value().unwrap(), json!({ "list": [big, 7, "1", "2", "no", 1000.0] }));
    assert!(content.lookup("list.6").is_err());
}

#[test]
fn refuses_invalid_documents() {
    let aliases = |count| format!("a: &a {}\nb: [{}]", "x".repeat(100_000), "*a,".repeat(count));
    for (format, text, expected) in [
        (Yaml, "a: 1\na: 2", "line 2: invalid YAML: the key `a` appears twice"),
        (Yaml, "a: 1\n---\na: 2", "line 3: a second YAML document"),
        (Yaml, "{a: 1}\n]", "line 2: invalid YAML"),
        (Yaml, "a: 1\n\0b: 2", "line 2: invalid YAML"),
        (Yaml, "<<: x", "needs a map"),
        (Yaml, &aliases(50), "expand to more than"),
        (Yaml, &aliases(10_000), "too large"),
        (Yaml, &"- ".repeat(10_000), "too deeply"),
        (Json, "{\"\\u001b\": 1,\n\"\\u001b\": 2}", "line 2: the key `\\u{1b}` appears twice"),
        (Json, "{\n\"a\": 1,\n}", "line 3: invalid JSON"),
        (Json, &("[".repeat(10_000) + &"]".repeat(10_000)), "64 levels"),
        (Toml, "a = 1\na = 2", "line 2: invalid TOML at `a`"),
        (Properties, "a=\\\n 1\nb=C:\\users", "line 3: `\\u` needs"),
        (Text, &"x".repeat(CONTENT_BYTES_MAX + 1), "the limit is 256"),
    ] {
        let error = ConfigContent::new(format, text).validate().expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
    let inactive = layered(Json, "{}", "{").with_active(&[]);
    assert!(problems(inactive, &json!({})).starts_with("profile prod: line 1"));
    assert!(layered(Yaml, "", "").with_active(&["prd".into()]).validate().is_err());
}

#[test]
fn parses_java_properties() {
    let text = "# c\\\na:1\r! c\r\n  b  2 \nc\\ \\:=\\u00e9\\ud83d\\ude00\\t\\q\nd=x\\\r\n   #y\\\\\ne\nf = = 1\na=3\\";
    let expected =
        json!({ "a": "3", "b": "2 ", "c :": "é😀\tq", "d": "x#y\\", "e": "", "f": "= 1" });
    assert_eq!(ConfigContent::new(Properties, text).value().unwrap(), expected);
}

#[test]
fn profiles_merge_maps_and_replace_lists() {
    for (format, base, prod, expected) in [
        (Yaml, "m: {a: 1.10, l: [1, 2]}", "m: {l: [3]}", "m:\n  a: 1.10\n  l:\n    - 3\n"),
        (Yaml, "'on': no\nb: !Ref 'no'", "# empty", "\"on\": no\nb: !Ref \"no\"\n"),
        (Json, r#"{"b": 1.10, "a": [1]}"#, r#"{"a": []}"#, "{\n  \"b\": 1.10,\n  \"a\": []\n}\n"),
        (Toml, "[m]\na = 0x10", "z = 1\nm.b = 'x'", "z = 1\n\n[m]\na = 0x10\nb = \"x\"\n"),
        (Properties, "a=1\nl[0]=x\nl[1]=y", "l[0]=z", "a=1\nl[0]=z\n"),
        (Text, "a", "b", "b"),
    ] {
        let content = layered(format, base, prod);
        assert_eq!(content.text().unwrap(), expected);
        assert_eq!(content.with_active(&[]).text().unwrap(), base);
    }
    let content = layered(Yaml, "a.b: 1\nc: [1.10, ~]", "a: {b: 2}");
    assert_eq!(content.lookup("a.b").unwrap(), "2");
    assert_eq!(["a.b", "c"].map(|key| content.profile_of(key).unwrap()), [Some("prod"), None]);
    assert_eq!(
        json!(content.properties(None).unwrap()),
        json!([["a.b", 1], ["c[0]", "1.10"], ["c[1]", ""]])
    );
}

#[test]
fn reports_every_schema_violation() {
    let schema = json!({
        "$defs": { "count": { "type": "integer", "minimum": 1 } },
        "properties": { "a": { "items": { "$ref": "#/$defs/count" } }, "b": { "required": ["c"] } },
        "additionalProperties": false,
    });
    let expected = [
        "line 2: b.c: this required key is missing",
        "line 3: z: the schema does not allow this key",
        "profile prod: line 2: a.0: must be >=1, but got 0",
        "profile prod: line 3: a.1: want integer, but got string",
    ];
    assert_eq!(
        problems(layered(Yaml, "a: []\nb: {}\nz: 1", "a:\n- 0\n- x"), &schema),
        expected.join("\n")
    );
}

#[test]
fn properties_take_their_types_from_the_schema() {
    let schema = json!({ "properties": { "a.n": { "type": "integer", "maximum": 9 }, "s": { "type": "string" } } });
    let check = |text, schema| problems(ConfigContent::new(Properties, text), schema);
    assert_eq!(check("s=1\na.n=9", &schema), "");
    assert!(check("s=1\na.n=10", &schema).starts_with("line 2: a.n: must be <="));
    assert!(check("a.n=x", &schema).contains("want integer"));
    assert!(
        check("", &json!({ "properties": { "a": { "properties": { "n": {} } } } }))
            .contains("`a.n`")
    );
}

#[test]
fn refuses_invalid_and_external_schemas() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "{}").unwrap();
    for (schema, expected) in [
        (json!({ "$ref": format!("file://{}", file.path().display()) }), "not loaded"),
        (json!({ "$ref": "other.json" }), "cannot refer to `other.json`"),
        (json!({ "type": "int" }), "schema: line 1: type: matches none"),
        (json!({ "$ref": "#" }), "cycle"),
    ] {
        let error = problems(ConfigContent::new(Json, "{}"), &schema);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn sets_keys_in_place() {
    for (format, text, key, value, expected) in [
        (
            Yaml,
            "\u{feff}# é\né: |\n  é\na:  1 # c\n",
            "a",
            "1.10",
            "\u{feff}# é\né: |\n  é\na:  1.10 # c\n",
        ),
        (Yaml, "a: 'x'' #'  # c\nb: 1", "a", "no", "a: \"no\"  # c\nb: 1"),
        (Yaml, r#"a: "\"" # "c""#, "a", "y", r#"a: "y" # "c""#),
        (Yaml, "a: x", "a", "|", "a: \"|\""),
        (Yaml, "a: x", "a", "007", "a: \"007\""),
        (Yaml, "a: &a yes\nb: *a", "a", "no", "a: &a no\nb: *a"),
        (Yaml, "a: [x, y]", "a.0", "p, q", "a: [\"p, q\", y]"),
        (Json, "{ \"a\":[1] }", "a", "[2, 3]", "{ \"a\":[2, 3] }"),
        (Toml, "[a] # c\nb = 1 # d", "a.b", "-2", "[a] # c\nb = -2 # d"),
        (Properties, "# c\na : x\\\n y\nb=1", "a", "é", "# c\na : \\u00e9\nb=1"),
        (Yaml, "a: se", "a", "no", "a: \"no\""),
        (Yaml, "a: noon", "a", "12:30", "a: \"12:30\""),
        (Yaml, "a: yes", "a", "no", "a: no"),
        (Properties, "# c\na=1\\", "a.b", "2", "# c\na=1\\\n\na.b=2\n"),
    ] {
        let mut content = ConfigContent::new(format, text);
        let layout = content.set_key(None, key, value).unwrap();
        assert_eq!((&*content.base, layout), (expected, Layout::Preserved));
    }
}

#[test]
fn rewrites_for_aliases_and_new_keys() {
    let mut content = layered(Yaml, "a: &a {x: 1}\nb: *a\nl: [1]", "");
    assert_eq!(content.set_key(None, "b.x", "2"), Ok(Layout::Rewritten));
    content.set_key(Some("prod"), "a.y", "true").unwrap();
    assert_eq!(
        content.value().unwrap(),
        json!({ "a": { "x": 1, "y": true }, "b": { "x": 2 }, "l": [1] })
    );
    for (profile, key) in [(None, "l.1"), (None, "a.x.y"), (None, "a..y"), (Some("prod"), "l.0")] {
        assert!(content.set_key(profile, key, "1").is_err(), "{key}");
    }
}

#[test]
fn diffs_every_part() {
    let old = layered(Text, "a\n", "b\n");
    assert_eq!(old.diff(&old), "");
    let expected = "@@ -1 +1 @@\n-a\n+c\nprofile prod:\n@@ -1 +1 @@\n-b\n+d\n";
    assert_eq!(old.diff(&layered(Text, "c\n", "d\n")), expected);
    assert!(old.diff(&old.with_active(&[])).contains("-prod"));
}

const SYNTAX_NOISE: &str =
    r#"(a|1|é|😀|: |- |\n|[ \t\r\x00\x7f\x{85}"'\\#:=,.?!&*|>~\[\]{}-]){0,7}"#;

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, failure_persistence: None, ..Default::default() })]

    #[test]
    fn any_string_survives_setting_and_merging(value in SYNTAX_NOISE) {
        for (format, base, empty) in [
            (Json, r#"{"a": "x", "b": "y"}"#, "{}"),
            (Properties, "a x\nb=y", ""),
            (Toml, "a = 'x'\nb = 'y'", ""),
            (Yaml, "a: x\nb: y", ""),
        ] {
            let mut content = layered(format, base, empty);
            prop_assert_eq!(content.set_key(None, "a", &value), Ok(Layout::Preserved));
            let merged = ConfigContent::new(format, content.text()?);
            prop_assert_eq!(merged.value()?, json!({ "a": value, "b": "y" }));
        }
    }

    #[test]
    fn rendering_keeps_values(noise in SYNTAX_NOISE) {
        for (format, prefix) in [(Properties, ""), (Toml, "k = "), (Yaml, "k: ")] {
            let content = layered(format, &format!("{prefix}{noise}"), "");
            if let Ok(text) = content.text() {
                prop_assert_eq!(ConfigContent::new(format, &text).value(), content.value(), "{}", text);
            }
        }
    }
}
