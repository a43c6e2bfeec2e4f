use proptest::prelude::*;

use super::*;

#[test]
fn normalizes_paths() {
    use BadRequestError::{EscapeForbidden, EscapeInvalid, Fragment, TargetInvalid};
    let cases: &[(&str, Result<&str, BadRequestError>)] = &[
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
    for (path, expected) in cases {
        assert_eq!(normalize(path).as_deref(), expected.as_deref(), "{path:?}");
    }
}

#[test]
fn forwards_original_escapes() {
    for (path, expected) in [
        ("/@scope%2fname", "/@scope%2fname"),
        ("/%7euser/caf%c3%A9%2etxt", "/%7euser/caf%c3%A9%2etxt"),
        ("/x/%2E./%61/%2e/b/.%2e;v/c", "/%61/c"),
        ("//%61\\b", "/%61/b"),
    ] {
        assert_eq!(as_forwarded(path).as_deref(), Ok(expected), "{path}");
    }
}

proptest! {
    #[test]
    fn forwarded_path_decodes_to_normalized_path(path in r"/(/|\\|\.|%2e|%2E|%2f|;|%3b|a|%61){0,12}") {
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
fn matching_ignores_parameters_and_repeated_slashes() {
    assert_eq!(as_matched("/admin;x=1/y;z"), "/admin/y");
    assert_eq!(as_matched("/admin"), "/admin");
    assert_eq!(as_matched("/;x/admin/;y"), "/admin");
    assert_eq!(as_matched("/;x"), "/");
    assert_eq!(as_matched("/a//admin//"), "/a/admin/");
    assert!(has_path_prefix(&as_matched("/admin;x"), "/admin"));
}

#[test]
fn prefixes_cover_whole_segments() {
    for (path, prefix, expected) in [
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
        assert_eq!(has_path_prefix(path, prefix), expected, "{path} below {prefix}");
    }
}

/// A simple reference implementation of `normalize`. It also merges repeated slashes, as backends
/// may.
fn reference_normalize(path: &str) -> Option<String> {
    let mut text = path.replace('\\', "/");
    let upper = text.to_ascii_uppercase();
    if ["%00", "%5C"].iter().any(|escape| upper.contains(escape)) || !text.starts_with('/') {
        return None;
    }
    let mut offset = 0;
    while let Some(found) = text[offset..].find('%') {
        offset += found;
        let value = u8::from_str_radix(text.get(offset + 1..offset + 3)?, 16).ok()?;
        let plain = char::from(value);
        if plain.is_ascii_alphanumeric() || "-._~".contains(plain) {
            text.replace_range(offset..offset + 3, &plain.to_string());
            offset += 1;
        } else {
            text.replace_range(offset..offset + 3, &format!("%{value:02X}"));
            offset += 3;
        }
    }
    let has_trailing_slash =
        text.ends_with('/') || matches!(text.rsplit('/').next()?.split(';').next()?, "." | "..");
    let mut segments: Vec<&str> = Vec::new();
    for segment in text.split('/').filter(|segment| !segment.is_empty()) {
        match segment.split(';').next()? {
            "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    let joined = format!("/{}", segments.join("/"));
    let is_dotted = |segment: &str| matches!(segment.split(';').next(), Some("." | ".."));
    if joined.starts_with("/%2F")
        || joined.contains("%2F") && joined.split("%2F").any(|part| part.split('/').any(is_dotted))
    {
        return None;
    }
    Some(if has_trailing_slash && joined != "/" { joined + "/" } else { joined })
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
    fn matches_reference_implementation(path in "[/\\\\]([a.;/\\\\]|%2e|%2E|%61|%3b|%2f|%00|%zz|%5){0,12}") {
        // `from_str_radix` accepts `+`, but the pattern above generates none.
        let joined = normalize(&path).ok().map(|path| join_slashes(&path));
        prop_assert_eq!(joined, reference_normalize(&path));
    }

    #[test]
    fn normalize_is_idempotent(path in "\\PC{0,40}") {
        if let Ok(once) = normalize(&path) {
            prop_assert_eq!(normalize(&once).unwrap(), once.clone());
            prop_assert!(once.starts_with('/') && !once.starts_with("//") && !once.contains('\\'));
            let matched = as_matched(&once).into_owned();
            prop_assert!(!matched.contains("//"));
            prop_assert!(!matched.split('/').any(|segment| segment == ".." || segment == "."));
        }
    }
}
