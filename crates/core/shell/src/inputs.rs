//! Finds the words of a script that may name the files it reads.

use crate::lexer::{Dialect, Lexer, ShellToken};

const DIALECT: Dialect = Dialect {
    is_separator: |c| " \t\n;&|()<>".contains(c),
    is_escapable_in_quotes: |_| false,
    has_comments: false,
    has_line_continuations: true,
    has_substitutions: false,
};

/// Returns the words of each command, without empty words and output redirections.
///
/// Unlike [`split_script`](crate::split_script), this also returns the commands inside `$(...)`.
pub fn input_words(script: &str) -> Vec<Vec<String>> {
    let (mut commands, mut words, mut is_output) = (Vec::new(), Vec::new(), false);
    let mut lexer = Lexer::new(script, DIALECT);
    while let Some(token) = lexer.next() {
        match token {
            ShellToken::Word { text, .. } => {
                // As in `2> file`.
                let is_descriptor = lexer.is_at('>') && text.parse::<u32>().is_ok();
                if !text.is_empty() && !is_descriptor && !std::mem::take(&mut is_output) {
                    words.push(text);
                }
            }
            ShellToken::Separator('>') => is_output = true,
            ShellToken::Separator('<' | ' ' | '\t') => {}
            ShellToken::Separator('&') if is_output => {}
            ShellToken::Separator(_) => commands.push(std::mem::take(&mut words)),
        }
    }
    commands.push(words);
    commands.retain(|words| !words.is_empty());
    commands
}
