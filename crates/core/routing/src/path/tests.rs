use proptest::prelude::*;

use super::*;

#[test]
fn paths_have_one_spelling() {
    use Refusal::{EscapeForbidden, EscapeInvalid, Fragment, TargetInvalid};
    let rows: &[(&str, Result<&str, Refusal>)] = &[
        ("/", Ok("/")),
        ("/a/b.html", Ok("/a/b.html")),
        ("/a/", Ok("/a/")),
        ("/a/../admin", Ok("/admin")),
        ("/a/%2e%2e/admin", Ok("/admin")),
        ("/a/%2E./admin", Ok("/admin")),
        ("/a/./b/.", Ok("/a/b/")),
        ("/a/b/..", Ok("/a/")),
        ("/..", Ok("/")),
        ("/../../x", Ok("/x")),
        ("//admin", Ok("/admin")),
        ("///admin", Ok("/admin")),
        ("/x/..//admin", Ok("/admin")),
        ("/a///b//", Ok("/a///b//")),
        ("/thumb/https://example.org/a.png", Ok("/thumb/https://example.org/a.png")),
        ("/a//../admin", Ok("/admin")),
        ("/a//b/../c", Ok("/a//c")),
        ("/a\\..\\admin", Ok("/admin")),
        ("\\admin", Ok("/admin")),
        ("/a/..;/admin", Ok("/admin")),
        ("/a/..;x=1;y/admin", Ok("/admin")),
        ("/a/.;x/b", Ok("/a/b")),
        ("/a/%2e%2e;x/admin", Ok("/admin")),
        ("/admin;x=1", Ok("/admin;x=1")),
        ("/a/...", Ok("/a/...")),
        ("/.hidden", Ok("/.hidden")),
        ("/%61dmin", Ok("/admin")),
        ("/%7euser", Ok("/~user")),
        ("/a%3ab", Ok("/a%3Ab")),
        ("/%252e%252e/x", Ok("/%252e%252e/x")),
        ("/caf%c3%a9", Ok("/caf%C3%A9")),
        ("/a%3bx/..", Ok("/")),
        ("/a%2f..%2fadmin", Err(EscapeForbidden)),
        ("/a%2f..;x", Err(EscapeForbidden)),
        ("/%2fadmin", Err(EscapeForbidden)),
        ("/@scope%2fname", Ok("/@scope%2Fname")),
        ("/x/https%3a%2f%2fa.b", Ok("/x/https%3A%2F%2Fa.b")),
        ("/a%252f..", Ok("/a%252f..")),
        ("/a%5cb", Err(EscapeForbidden)),
        ("/a%00", Err(EscapeForbidden)),
        ("/a%zz", Err(EscapeInvalid)),
        ("/a%2", Err(EscapeInvalid)),
        ("/a%", Err(EscapeInvalid)),
        ("/admin#f", Err(Fragment)),
        ("/caf\u{e9}", Err(TargetInvalid)),
        ("/a b", Err(TargetInvalid)),
        ("", Err(TargetInvalid)),
        ("a", Err(TargetInvalid)),
        ("*", Err(TargetInvalid)),
    ];
    for (path, want) in rows {
        assert_eq!(normalize(path).as_deref(), want.as_deref(), "{path:?}");
    }
}

#[test]
fn escapes_are_forwarded_as_they_came() {
    for (path, want) in [
        ("/@scope%2fname", "/@scope%2fname"),
        ("/%7euser/caf%c3%A9%2etxt", "/%7euser/caf%c3%A9%2etxt"),
        ("/x/%2E./%61/%2e/b/.%2e;v/c", "/%61/c"),
        ("//%61\\b", "/%61/b"),
    ] {
        assert_eq!(as_forwarded(path).as_deref(), Ok(want), "{path}");
    }
}

proptest! {
    #[test]
    fn what_is_forwarded_is_what_was_matched(path in r"/(/|\\|\.|%2e|%2E|%2f|;|%3b|a|%61){0,12}") {
        let forwarded = as_forwarded(&path);
        let decoded = forwarded.and_then(|forwarded| decode(&forwarded));
        prop_assert_eq!(decoded, normalize(&path).map(Cow::into_owned));
    }
}

#[test]
fn normal_paths_are_borrowed() {
    assert!(matches!(normalize("/a/b-c_d/e.f"), Ok(Cow::Borrowed(_))));
    assert!(matches!(normalize("/a;x=1"), Ok(Cow::Borrowed(_))));
}

#[test]
fn parameters_and_slashes_do_not_hide_a_path_from_its_rule() {
    assert_eq!(as_matched("/admin;x=1/y;z"), "/admin/y");
    assert_eq!(as_matched("/admin"), "/admin");
    assert_eq!(as_matched("/;x/admin/;y"), "/admin");
    assert_eq!(as_matched("/;x"), "/");
    assert_eq!(as_matched("/a//admin//"), "/a/admin/");
    assert!(is_below(&as_matched("/admin;x"), "/admin"));
}

#[test]
fn prefixes_cover_whole_segments() {
    for (path, prefix, want) in [
        ("/a", "/a", true),
        ("/a/", "/a", true),
        ("/a/b", "/a/", true),
        ("/ab", "/a", false),
        ("/a", "/a/", true),
        ("/", "/a", false),
        ("/x", "/", true),
        ("/", "/", true),
        ("*", "/", false),
    ] {
        assert_eq!(is_below(path, prefix), want, "{path} below {prefix}");
    }
}

/// The rules one after the other over whole lists, as one would explain them; what is doubled is
/// joined, as back ends may do it.
fn model(path: &str) -> Option<String> {
    let mut text = path.replace('\\', "/");
    let upper = text.to_ascii_uppercase();
    if ["%00", "%5C"].iter().any(|escape| upper.contains(escape)) || !text.starts_with('/') {
        return None;
    }
    let mut at = 0;
    while let Some(found) = text[at..].find('%') {
        at += found;
        let value = u8::from_str_radix(text.get(at + 1..at + 3)?, 16).ok()?;
        let plain = char::from(value);
        if plain.is_ascii_alphanumeric() || "-._~".contains(plain) {
            text.replace_range(at..at + 3, &plain.to_string());
            at += 1;
        } else {
            text.replace_range(at..at + 3, &format!("%{value:02X}"));
            at += 3;
        }
    }
    let ends_open =
        text.ends_with('/') || matches!(text.rsplit('/').next()?.split(';').next()?, "." | "..");
    let mut kept: Vec<&str> = Vec::new();
    for segment in text.split('/').filter(|segment| !segment.is_empty()) {
        match segment.split(';').next()? {
            "." => {}
            ".." => drop(kept.pop()),
            _ => kept.push(segment),
        }
    }
    let joined = format!("/{}", kept.join("/"));
    let is_dotted = |segment: &str| matches!(segment.split(';').next(), Some("." | ".."));
    if joined.starts_with("/%2F")
        || joined.contains("%2F") && joined.split("%2F").any(|part| part.split('/').any(is_dotted))
    {
        return None;
    }
    Some(if ends_open && joined != "/" { joined + "/" } else { joined })
}

fn join_slashes(path: &str) -> String {
    let mut joined = path.to_owned();
    while joined.contains("//") {
        joined = joined.replace("//", "/");
    }
    joined
}

proptest! {
    #[test]
    fn agrees_with_the_slow_model(path in "[/\\\\]([a.;/\\\\]|%2e|%2E|%61|%3b|%2f|%00|%zz|%5){0,12}") {
        // A `+` is a digit to `from_str_radix`; the alphabet above has none.
        let joined = normalize(&path).ok().map(|path| join_slashes(&path));
        prop_assert_eq!(joined, model(&path));
    }

    #[test]
    fn a_normal_path_stays(path in "\\PC{0,40}") {
        if let Ok(once) = normalize(&path) {
            prop_assert_eq!(normalize(&once).unwrap(), once.clone());
            prop_assert!(once.starts_with('/') && !once.starts_with("//") && !once.contains('\\'));
            let matched = as_matched(&once).into_owned();
            prop_assert!(!matched.contains("//"));
            prop_assert!(!matched.split('/').any(|segment| segment == ".." || segment == "."));
        }
    }
}
