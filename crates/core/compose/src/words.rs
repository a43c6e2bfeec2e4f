//! Splits a `command` or `entrypoint` into words. Compose honors quotes, but runs no shell.

use crate::node::ComposeNode;
use crate::text::{ComposeText, TextPiece, VariableForm};

const OPERATORS: &str = ";&|<>";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WordSplitting {
    /// Splits the values of variables too, as Compose does.
    Exact,
    /// Splits only defaults. Any other variable stays in one word, and so can become a reference.
    KeepVariables,
}

#[derive(Debug, Default)]
pub struct CommandWords {
    pub words: Vec<ComposeText>,
    /// The variables whose values were split or dropped.
    pub evaluated: Vec<String>,
    /// Whether an unquoted shell operator ended the command. Compose ignores the rest.
    pub is_truncated: bool,
}

impl ComposeNode {
    /// Returns the words of a list or a string, or `None` if a quote is not closed.
    pub fn words(&self, splitting: WordSplitting) -> Option<CommandWords> {
        let Some(line) = self.interpolated() else {
            let words = self.items().iter().filter_map(Self::interpolated).cloned().collect();
            return Some(CommandWords { words, ..CommandWords::default() });
        };
        let mut splitter = WordSplitter::default();
        line.pieces().iter().for_each(|piece| splitter.push_piece(piece, splitting));
        splitter.end_word();
        (splitter.closing.is_none() && !splitter.is_escaped).then_some(splitter.command)
    }
}

#[derive(Default)]
struct WordSplitter {
    command: CommandWords,
    word: Option<ComposeText>,
    /// The character that ends the current quote or `$(...)`.
    closing: Option<char>,
    is_escaped: bool,
}

impl WordSplitter {
    fn push_piece(&mut self, piece: &TextPiece, splitting: WordSplitting) {
        if let Some((name, form)) = piece.variable.as_ref().filter(|_| !self.command.is_truncated) {
            let is_kept = splitting == WordSplitting::KeepVariables
                && *form != VariableForm::Evaluated
                && *form != VariableForm::Default(piece.value.clone());
            if is_kept || self.is_verbatim(&piece.value) {
                return self.word.get_or_insert_default().push(piece.clone());
            }
            self.command.evaluated.push(name.clone());
        }
        piece.value.chars().for_each(|c| self.push_char(c));
    }

    /// Returns whether `value` would become part of one word unchanged.
    fn is_verbatim(&self, value: &str) -> bool {
        let is_special = |c: char| match self.closing {
            Some(closing) => c == closing || c == '\\',
            None => c.is_ascii_whitespace() || OPERATORS.contains(c) || "\\'\"`(".contains(c),
        };
        !self.is_escaped
            && !value.contains(is_special)
            && (self.word.is_some() || !value.is_empty())
    }

    fn push_char(&mut self, c: char) {
        let word = self.word.as_ref().map_or("", ComposeText::as_str);
        match (self.closing, c) {
            _ if self.command.is_truncated => {}
            _ if self.is_escaped => {
                self.is_escaped = false;
                self.append(match c {
                    'n' => '\n',
                    't' => '\t',
                    c => c,
                });
            }
            (closing, '\\') if closing != Some('\'') => self.is_escaped = true,
            (Some(closing), c) if c == closing => self.set_closing(None, c),
            (None, '"' | '\'' | '`') => self.set_closing(Some(c), c),
            (None, '(') if word.ends_with('$') => self.set_closing(Some(')'), c),
            (None, c) if c.is_ascii_whitespace() => self.end_word(),
            (None, c) if OPERATORS.contains(c) => {
                // The number in `2>` belongs to the operator.
                if c == '>' && word.starts_with(|first: char| first.is_ascii_digit()) {
                    self.word = None;
                }
                self.command.is_truncated = true;
            }
            _ => self.append(c),
        }
    }

    fn set_closing(&mut self, closing: Option<char>, delimiter: char) {
        self.closing = closing;
        self.word.get_or_insert_default();
        if !matches!(delimiter, '"' | '\'') {
            self.append(delimiter);
        }
    }

    fn append(&mut self, c: char) {
        self.word.get_or_insert_default().push_literal(c.encode_utf8(&mut [0; 4]));
    }

    fn end_word(&mut self) {
        self.command.words.extend(self.word.take());
    }
}
