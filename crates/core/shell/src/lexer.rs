//! Splits shell text into words and separators, and removes quotes and escapes.

use std::iter::Peekable;
use std::str::Chars;

/// An iterator over the tokens of shell text. It expands nothing.
pub struct Lexer<'a> {
    rest: Peekable<Chars<'a>>,
    dialect: Dialect,
    unterminated: Option<char>,
}

/// The subset of shell syntax that a [`Lexer`] recognizes.
#[derive(Clone, Copy)]
pub struct Dialect {
    /// Whether an unquoted character ends a word.
    pub is_separator: fn(char) -> bool,
    /// Whether a backslash escapes this character inside double quotes or backticks.
    pub is_escapable_in_quotes: fn(char) -> bool,
    /// Whether `#` at the start of a word starts a comment.
    pub has_comments: bool,
    /// Whether an escaped newline is removed instead of kept.
    pub has_line_continuations: bool,
    /// Whether `$(...)` and text in backticks are part of one word.
    pub has_substitutions: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShellToken {
    /// A blank, or one character of an operator.
    Separator(char),
    /// A word. It counts as quoted if any part of it was quoted or escaped.
    Word { text: String, is_quoted: bool },
}

impl<'a> Lexer<'a> {
    pub fn new(text: &'a str, dialect: Dialect) -> Self {
        Self { rest: text.chars().peekable(), dialect, unterminated: None }
    }

    /// Returns the quote or backslash that was still open when the lexer reached the end.
    pub fn unterminated(&self) -> Option<char> {
        self.unterminated
    }

    /// Returns whether `character` directly follows the last token.
    pub(crate) fn is_at(&mut self, character: char) -> bool {
        self.rest.peek() == Some(&character)
    }

    /// Skips the next character if it is in `characters`, and returns whether it was.
    pub(crate) fn skip_one_of(&mut self, characters: &str) -> bool {
        self.rest.next_if(|next| characters.contains(*next)).is_some()
    }

    /// Reads up to the next separator. Returns `None` if no word precedes it.
    fn read_word(&mut self) -> Option<ShellToken> {
        let Dialect { is_separator, has_comments, has_substitutions, .. } = self.dialect;
        let (mut text, mut is_quoted) = (String::new(), false);
        while let Some(next) = self.rest.next_if(|next| !is_separator(*next)) {
            match next {
                '#' if has_comments && text.is_empty() && !is_quoted => {
                    while self.rest.next_if(|next| *next != '\n').is_some() {}
                }
                '\\' if self.skip_line_continuation() => {}
                '\\' => {
                    is_quoted = true;
                    match self.rest.next() {
                        Some(escaped) => text.push(escaped),
                        None => self.unterminated = Some('\\'),
                    }
                }
                '\'' | '"' | '`' if next != '`' || has_substitutions => {
                    is_quoted = true;
                    self.read_quoted(next, &mut text);
                }
                '$' if has_substitutions && self.is_at('(') => self.read_substitution(&mut text),
                other => text.push(other),
            }
        }
        (is_quoted || !text.is_empty()).then_some(ShellToken::Word { text, is_quoted })
    }

    fn read_quoted(&mut self, quote: char, text: &mut String) {
        let is_escapable = self.dialect.is_escapable_in_quotes;
        while let Some(next) = self.rest.next() {
            if next == quote {
                return;
            }
            // The end of the text counts as the end of a line.
            let following = self.rest.peek().copied().unwrap_or('\n');
            if next != '\\' || quote == '\'' || !is_escapable(following) {
                text.push(next);
            } else if !self.skip_line_continuation() {
                text.extend(self.rest.next());
            }
        }
        self.unterminated = Some(quote);
    }

    /// Copies `$(...)` verbatim, because its output is unknown.
    fn read_substitution(&mut self, text: &mut String) {
        let mut depth = 0;
        text.push('$');
        for next in self.rest.by_ref() {
            text.push(next);
            depth += i32::from(next == '(') - i32::from(next == ')');
            if depth == 0 {
                return;
            }
        }
    }

    fn skip_line_continuation(&mut self) -> bool {
        self.dialect.has_line_continuations && self.skip_one_of("\n")
    }
}

impl Iterator for Lexer<'_> {
    type Item = ShellToken;

    fn next(&mut self) -> Option<ShellToken> {
        self.read_word().or_else(|| self.rest.next().map(ShellToken::Separator))
    }
}
