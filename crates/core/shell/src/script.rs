//! Splits the short scripts found in manifests into commands.
//!
//! Loops and functions are read as ordinary commands, and a here-document ends the script.

use crate::command::SimpleCommand;
use crate::lexer::{Dialect, Lexer, ShellToken};

const DIALECT: Dialect = Dialect {
    is_separator: |c| c.is_ascii_whitespace() || ";&|()<>".contains(c),
    is_escapable_in_quotes: |_| true,
    has_comments: true,
    has_line_continuations: false,
    has_substitutions: true,
};

/// Returns the commands of a script. The targets of redirections count as arguments.
pub fn split_script(script: &str) -> Vec<SimpleCommand> {
    let (mut commands, mut current) = (Vec::new(), SimpleCommand::default());
    let mut lexer = Lexer::new(script, DIALECT);
    while let Some(token) = lexer.next() {
        match token {
            ShellToken::Word { text, .. } => current.words.push(text),
            ShellToken::Separator('<') if lexer.is_at('<') => break,
            ShellToken::Separator('&') if lexer.is_at('>') => {}
            ShellToken::Separator('<' | '>') => while lexer.skip_one_of("<>&") {},
            ShellToken::Separator(operator @ (';' | '&' | '|' | '(' | ')' | '\n')) => {
                current.is_background = operator == '&' && !lexer.skip_one_of("&");
                if !current.words.is_empty() {
                    commands.push(std::mem::take(&mut current));
                }
            }
            ShellToken::Separator(_) => {}
        }
    }
    if !current.words.is_empty() {
        commands.push(current);
    }
    commands
}
