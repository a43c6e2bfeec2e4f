//! Splits a shell script into simple commands. Supports only the syntax that the docs use, and does
//! not expand variables.

use synod_shell::{Dialect, Lexer, ShellToken};

const DIALECT: Dialect = Dialect {
    is_separator: |c| " \t\n;&|()".contains(c),
    is_escapable_in_quotes: |_| true,
    has_comments: true,
    has_line_continuations: true,
    has_substitutions: false,
};

const COMMAND_PREFIXES: [&str; 9] =
    ["!", "do", "else", "exec", "if", "sudo", "then", "until", "while"];

/// Returns each command's words, without redirections, leading assignments or prefixes such as
/// `sudo`.
pub(crate) fn commands(script: &str) -> Vec<Vec<String>> {
    let strip_shell_syntax = |words: Vec<String>| {
        let is_prefix = |word: &String| {
            let name = word.split_once('=').map(|(name, _)| name);
            let is_name = |name: &str| name.chars().all(|c| c.is_alphanumeric() || c == '_');
            name.is_some_and(is_name) || COMMAND_PREFIXES.contains(&word.as_str())
        };
        let words = words.into_iter().skip_while(is_prefix);
        words.take_while(|word| !word.trim_start_matches('2').starts_with(['<', '>'])).collect()
    };
    let all = split(script).0.into_iter().map(strip_shell_syntax);
    all.filter(|words: &Vec<String>| !words.is_empty()).collect()
}

/// Returns whether all quotes in `script` are closed.
pub(crate) fn is_complete(script: &str) -> bool {
    split(script).1.is_none()
}

/// Returns the commands and the unterminated quote, if any.
fn split(script: &str) -> (Vec<Vec<String>>, Option<char>) {
    let (mut commands, mut words) = (Vec::new(), Vec::new());
    let script = format!("{script}\n");
    let mut lexer = Lexer::new(&script, DIALECT);
    for token in &mut lexer {
        match token {
            ShellToken::Word { text, .. } => words.push(text),
            ShellToken::Separator(' ' | '\t') => {}
            ShellToken::Separator(_) => commands.push(std::mem::take(&mut words)),
        }
    }
    (commands, lexer.unterminated())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_commands_in_loops_and_substitutions() {
        let script =
            "for n in 1; do X=1 a \"b c\" 2>log & done # it's d\nexport T=$(e --f) && g | h";
        let all: Vec<String> = commands(script).iter().map(|words| words.join("+")).collect();
        assert_eq!(all, ["for+n+in+1", "a+b c", "done", "export+T=$", "e+--f", "g", "h"]);
    }
}
