//! Splits a command into words with shell quoting rules. Shell operators are rejected.

use crate::lexer::{Dialect, Lexer, ShellToken};

const DIALECT: Dialect = Dialect {
    is_separator: char::is_whitespace,
    is_escapable_in_quotes: |c| matches!(c, '"' | '\\'),
    has_comments: false,
    has_line_continuations: false,
    has_substitutions: false,
};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SplitWordsError {
    #[error("the quote {0} is never closed")]
    OpenQuote(char),
    /// An unquoted shell operator.
    #[error("{0:?} needs a shell, but run does not use one")]
    Operator(String),
    #[error("the last backslash has nothing to escape")]
    TrailingBackslash,
}

/// Shell operators that appear as separate words.
const OPERATORS: [&str; 10] = ["&", "&&", "<", ">", ">>", "2>", "2>&1", ";", "|", "||"];

/// Splits `text` at whitespace. `'...'` is literal, `"..."` is literal except for `\"` and `\\`,
/// and an unquoted backslash escapes the next character.
pub fn split_words(text: &str) -> Result<Vec<String>, SplitWordsError> {
    let mut words = Vec::new();
    let mut lexer = Lexer::new(text, DIALECT);
    for token in &mut lexer {
        let ShellToken::Word { text, is_quoted } = token else { continue };
        if !is_quoted && (OPERATORS.contains(&text.as_str()) || text.ends_with(';')) {
            return Err(SplitWordsError::Operator(text));
        }
        words.push(text);
    }
    match lexer.unterminated() {
        None => Ok(words),
        Some('\\') => Err(SplitWordsError::TrailingBackslash),
        Some(quote) => Err(SplitWordsError::OpenQuote(quote)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, words: &[&str]) {
        assert_eq!(split_words(text).unwrap(), words, "{text:?}");
    }

    #[test]
    fn splits_like_a_shell() {
        check("", &[]);
        check("  \t ", &[]);
        check("python3 -u  server.py", &["python3", "-u", "server.py"]);
        check("a 'b  c' \"d e\"", &["a", "b  c", "d e"]);
        check("a'b'\"c\"d", &["abcd"]);
        check("a '' \"\"", &["a", "", ""]);
        check(r#"a\ b "\"\\\n" '\'"#, &["a b", r#""\\n"#, r"\"]);
        check("echo '&&' \\; \"|\"", &["echo", "&&", ";", "|"]);
    }

    #[test]
    fn rejects_shell_operators() {
        for text in ["a && b", "a | b", "a > b", "a; b", "a ; b", "a &"] {
            assert!(matches!(split_words(text), Err(SplitWordsError::Operator(_))), "{text:?}");
        }
    }

    #[test]
    fn rejects_unterminated_quotes() {
        assert_eq!(split_words("a 'b"), Err(SplitWordsError::OpenQuote('\'')));
        assert_eq!(split_words("a \"b\\"), Err(SplitWordsError::OpenQuote('"')));
        assert_eq!(split_words("a\\"), Err(SplitWordsError::TrailingBackslash));
    }
}
