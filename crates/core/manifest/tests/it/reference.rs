//! Checks `docs/reference/manifest.md` and `docs/start/compose.md` against the parser.

use crate::{read, render};

const REFERENCE: &str = include_str!("../../../../../docs/reference/manifest.md");
const COMPOSE: &str = include_str!("../../../../../docs/start/compose.md");

/// Each table, with the lines that it needs to be valid.
const MINIMAL_TABLES: [(&str, &str); 21] = [
    ("", "app = \"a\"\n[service.s]\nrun = \"x\"\n"),
    ("service.s", ""),
    ("service.s.build", "command = \"x\"\n"),
    ("service.s.health", ""),
    ("service.s.health.live", "check = \"tcp\"\n"),
    ("service.s.instances", "max = 2\ncpu = \"60%\"\n"),
    ("service.s.place", ""),
    ("service.s.ports.q", ""),
    ("service.s.resources", ""),
    ("service.s.restart", ""),
    ("service.s.stop", ""),
    ("service.s.update", ""),
    ("config.c", "value = \"x\"\n"),
    ("secret.s", ""),
    ("events", ""),
    ("external.e", "consul = \"x\"\n"),
    ("policy.p", ""),
    ("route.r", "to = \"s\"\n"),
    ("saga.s", "steps = [{ name = \"x\", sleep = \"1s\" }]\n"),
    ("schedule.s", "cron = \"@daily\"\nevent = \"x\"\n"),
    ("subscription.s", "on = \"x\"\n"),
];

/// Returns a minimal manifest with `line` added to `table`.
fn with_line(table: &str, line: &str) -> String {
    let (_, lines) = MINIMAL_TABLES.into_iter().find(|(name, _)| *name == table).unwrap();
    if table.is_empty() {
        return format!("{line}\n{lines}");
    }
    let run = if table == "service.s" { "run = \"x\"\n" } else { "" };
    let service =
        if run.is_empty() { "[service.s]\nrun = \"x\"\nports.p = \"auto\"\n" } else { "" };
    format!("app = \"a\"\n{service}[{table}]\n{run}{lines}{line}\n")
}

#[test]
fn documented_examples_are_valid() {
    let mut examples = 0;
    let toml_blocks = |page: &'static str| page.split("```toml\n").skip(1);
    for block in toml_blocks(REFERENCE).chain(toml_blocks(COMPOSE)) {
        let (text, _) = block.split_once("```").unwrap();
        let result = read(text);
        assert!(result.is_ok(), "{text}\n{}", render(text, &result.unwrap_err()));
        examples += 1;
    }
    assert!(examples > 0);
}

#[test]
fn all_keys_are_documented() {
    for (table, _) in MINIMAL_TABLES {
        let text = with_line(table, "nothing-like-a-key = 1");
        let problems = read(&text).unwrap_err();
        assert_eq!(problems.len(), 1, "{}", render(&text, &problems));
        let help = problems[0].help.as_ref().unwrap();
        let keys = help.strip_prefix("the keys here are: ").unwrap();
        for key in keys.split(", ") {
            assert!(REFERENCE.contains(&format!("`{key}`")), "{table}: {key} is not described");
        }
    }
}

#[test]
fn planned_keys_are_rejected() {
    let (_, planned) = REFERENCE.split_once("## Not supported yet").unwrap();
    let mut keys = 0;
    for line in planned.lines().filter(|line| line.starts_with("| `")) {
        let mut cells = line.split('|').skip(1);
        let table = cells.next().unwrap().trim().trim_matches('`');
        let table = match table {
            "[service.NAME]" => "service.s",
            "[service.NAME.restart]" => "service.s.restart",
            "[service.NAME.stop]" => "service.s.stop",
            "[schedule.NAME]" => "schedule.s",
            "[subscription.NAME]" => "subscription.s",
            _ => "",
        };
        for key in cells.next().unwrap().split(", ").map(|key| key.trim().trim_matches('`')) {
            let problems = read(&with_line(table, &format!("{key} = 1"))).unwrap_err();
            assert_eq!(problems[0].message, "not supported yet", "{table} {key}");
            keys += 1;
        }
    }
    assert_eq!(keys, 11);
}
