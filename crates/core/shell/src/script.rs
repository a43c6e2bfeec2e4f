//! Splits the short scripts found in manifests into commands.
//!
//! Loops and functions are read as ordinary commands, and a here-document ends the script.

use crate::command::Command;
use crate::lexer::{Dialect, Lexer, Token};

const DIALECT: Dialect = Dialect {
    is_separator: |c| c.is_ascii_whitespace() || ";&|()<>".contains(c),
    is_escapable_in_quotes: |_| true,
    has_comments: true,
    has_line_continuations: false,
    has_substitutions: true,
};

/// Returns the commands of a script. The targets of redirections count as arguments.
pub fn split_script(script: &str) -> Vec<Command> {
    let (mut commands, mut current) = (Vec::new(), Command::default());
    let mut lexer = Lexer::new(script, DIALECT);
    while let Some(token) = lexer.next() {
        match token {
            Token::Word { text, .. } => current.words.push(text),
            Token::Separator('<') if lexer.is_at('<') => break,
            Token::Separator('&') if lexer.is_at('>') => {}
            Token::Separator('<' | '>') => while lexer.skip_one_of("<>&") {},
            Token::Separator(operator @ (';' | '&' | '|' | '(' | ')' | '\n')) => {
                current.is_background = operator == '&' && !lexer.skip_one_of("&");
                if !current.words.is_empty() {
                    commands.push(std::mem::take(&mut current));
                }
            }
            Token::Separator(_) => {}
        }
    }
    if !current.words.is_empty() {
        commands.push(current);
    }
    commands
}
