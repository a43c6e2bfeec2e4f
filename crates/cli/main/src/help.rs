//! Groups the commands in `synod --help` by task. Clap itself can only print one flat list.

use clap::Command;

/// The commands by heading. The headings match `docs/reference/cli.md`.
const GROUPS: [(&str, &[&str]); 11] = [
    (
        "Run apps",
        &[
            "init", "check", "up", "down", "restart", "stop", "scale", "run", "task", "exec",
            "env", "image",
        ],
    ),
    ("Configure and release", &["config", "secret", "cert", "release", "rollout", "rollback"]),
    (
        "Inspect and debug",
        &["ps", "services", "logs", "top", "trace", "why", "alert", "route", "console"],
    ),
    ("Events and sagas", &["event", "subscription", "projection", "saga"]),
    ("Use the service mesh", &["mesh", "xds"]),
    ("Test", &["test", "rehearse", "lab"]),
    ("Run on several machines", &["cluster", "join", "node", "data", "access", "login", "logout"]),
    ("Run on other platforms", &["kube", "export"]),
    ("Operate a cluster", &["server", "member", "snapshot", "migrate", "doctor"]),
    ("Use a PBFT store", &["keygen", "roster", "kv", "receipt", "evidence"]),
    ("Manage Synod itself", &["daemon", "explain", "completions", "man", "help"]),
];

/// The summary of the `help` command, which clap does not add until it parses.
const HELP_SUMMARY: &str = "Print this message, or the help of a command";

/// Replaces the command list in the help of `cli` with one list per group.
pub(crate) fn group_commands(cli: Command) -> Command {
    let (header, literal) = (*cli.get_styles().get_header(), *cli.get_styles().get_literal());
    let width = grouped_names().map(str::len).max().unwrap_or(0);
    let sections = GROUPS.map(|(heading, names)| {
        let mut section = format!("{header}{heading}:{header:#}");
        for name in names {
            let about = cli.find_subcommand(name).and_then(Command::get_about);
            let summary = about.map_or_else(|| HELP_SUMMARY.to_owned(), ToString::to_string);
            section.push_str(&format!("\n  {literal}{name:width$}{literal:#}  {summary}"));
        }
        section
    });
    // Clap wraps `before_help` to the terminal's width, unlike text in the template.
    cli.before_help(sections.join("\n\n")).help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n\
         {{before-help}}{header}Options:{header:#}\n{{options}}{{after-help}}"
    ))
}

fn grouped_names() -> impl Iterator<Item = &'static str> {
    GROUPS.into_iter().flat_map(|(_, names)| names.iter().copied())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::Cli;

    fn help(command_line: &str) -> String {
        let cli = group_commands(Cli::command()).term_width(100);
        cli.try_get_matches_from(command_line.split(' ')).unwrap_err().to_string()
    }

    #[test]
    fn every_visible_command_is_in_one_group() {
        let mut cli = Cli::command();
        cli.build();
        let visible = cli.get_subcommands().filter(|command| !command.is_hide_set());
        let mut visible: Vec<_> = visible.map(Command::get_name).collect();
        let mut grouped: Vec<_> = grouped_names().collect();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible, "update `GROUPS`");
    }

    #[test]
    fn top_level_help_shows_groups() {
        for command_line in ["synod --help", "synod -h", "synod help"] {
            let text = help(command_line);
            for part in ["\nRun apps:\n  init ", "Stop an app", "--data-dir", "Exit codes"] {
                assert_eq!(text.matches(part).count(), 1, "{part:?} in {text}");
            }
        }
    }

    #[test]
    fn subcommand_help_is_not_grouped() {
        let text = help("synod saga --help");
        assert!(text.contains("Commands:") && !text.contains("Run apps:"), "{text}");
    }
}
