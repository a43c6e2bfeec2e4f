//! Checks the docs against the command-line parser.

use clap::CommandFactory;
use synod_manual::DocPage;

use crate::Cli;

#[test]
fn parses_documented_commands() {
    let commands = synod_manual::commands_of("synod");
    // `main` dispatches `synod shim` before it parses arguments.
    let commands = commands.iter().filter(|command| command.words[1..] != ["shim"]);
    let errors: Vec<String> =
        commands.filter_map(synod_manual::DocCommand::parse_error::<Cli>).collect();
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

#[test]
fn documents_every_command() {
    let page = DocPage::read("docs/reference/cli.md");
    let mut cli = Cli::command();
    cli.build();
    let visible = cli.get_subcommands().filter(|command| !command.is_hide_set());
    for name in visible.map(clap::Command::get_name).filter(|name| *name != "help") {
        assert!(
            page.text.contains(&format!("`synod {name}")),
            "docs/reference/cli.md lacks `synod {name}`"
        );
    }
}
