use super::*;

/// Each failure as `(title, what it means, lines)`.
fn failures() -> Vec<(&'static str, &'static str, Vec<String>)> {
    let all = include_str!("../../testdata/printed.txt").split("\n== ").skip(1);
    let failures = all.map(|failure| {
        let (title, rest) = failure.split_once("\n-> ").expect("a meaning follows the title");
        let (meaning, lines) = rest.split_once('\n').expect("lines follow the meaning");
        (title, meaning, lines.lines().map(str::to_owned).collect())
    });
    failures.collect()
}

#[test]
fn what_real_programs_print_is_understood() {
    for (title, expect, lines) in failures() {
        let got = match meaning(&lines) {
            Some(Meaning { rule, text, .. }) => format!("{}: {text}", rule.name),
            None => format!("none: {}", telling(&lines).unwrap_or_default()),
        };
        assert_eq!(got, expect, "{title}");
    }
}

#[test]
fn what_a_program_went_on_after_is_not_what_it_ended_of() {
    let lines = ["connect ECONNREFUSED 127.0.0.1:1, retrying", "connected", "KeyError: 'PRICE'"]
        .map(str::to_owned);
    assert!(fatal(&lines).is_none() && fatal(&lines[..2]).is_some());
    for (title, _, lines) in failures() {
        assert_eq!(fatal(&lines).is_some(), meaning(&lines).is_some(), "{title}");
    }
}

#[test]
fn each_pattern_is_one_that_a_program_has_printed() {
    let failures = failures();
    for (program, pattern, text) in RULES.iter().flat_map(|rule| rule.says) {
        let lines = failures.iter().flat_map(|(.., lines)| lines);
        let found = lines.filter_map(|line| found(pattern, line)).next();
        let found = found.unwrap_or_else(|| panic!("{program} never printed {pattern}"));
        assert!(text.matches("{}").count() <= found.len(), "{text}");
    }
}

#[test]
fn the_port_that_is_taken_is_known() {
    for (title, _, lines) in failures() {
        let is_told = title.ends_with("port taken") && !title.starts_with("Python");
        assert_eq!(taken_port(&lines), is_told.then_some(18998), "{title}");
    }
}

#[test]
fn the_telling_line_is_the_error_and_not_its_trace() {
    let check = |printed: &str, expect: Option<&str>| {
        let lines: Vec<String> = printed.lines().map(str::to_owned).collect();
        assert_eq!(telling(&lines), expect);
    };
    check("", None);
    check("starting\nno licence\n", Some("no licence"));
    check("Error: no licence\n    at x.js:1\n}\n\nbye", Some("Error: no licence"));
    check(
        "Traceback (most recent call last):\n  File \"a\"\nKeyError: 'A'\n",
        Some("KeyError: 'A'"),
    );
}
