//! Converts byte offsets to lines and columns.

use std::ops::Range;

use crate::TomlProblem;

/// A file's name and text, indexed by line.
pub struct SourceFile<'a> {
    name: &'a str,
    text: &'a str,
    line_starts: Vec<usize>,
}

impl<'a> SourceFile<'a> {
    pub fn new(name: &'a str, text: &'a str) -> Self {
        let after_breaks = text.match_indices('\n').map(|(index, _)| index + 1);
        let line_starts = std::iter::once(0).chain(after_breaks).collect();
        Self { name, text, line_starts }
    }

    pub fn text(&self) -> &'a str {
        self.text
    }

    /// Creates a problem at `span`. `key` is the key path that the message is about.
    pub fn problem(
        &self,
        span: &Range<usize>,
        key: &str,
        message: String,
        help: Option<String>,
    ) -> TomlProblem {
        let (line, column) = self.position(span.start);
        let (file, key) = (self.name.to_owned(), key.to_owned());
        TomlProblem { file, line, column, span: span.clone(), key, message, help }
    }

    /// Returns the 1-based line of a byte offset.
    pub fn line(&self, offset: usize) -> usize {
        self.line_starts.partition_point(|start| *start <= offset)
    }

    /// Returns the 1-based line and column. The column counts characters.
    fn position(&self, offset: usize) -> (usize, usize) {
        let line = self.line(offset);
        let start = self.line_starts[line - 1];
        let before = self.text.get(start..offset).unwrap_or_default();
        (line, before.chars().count() + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_count_characters() {
        let source = SourceFile::new("app.toml", "a\näö = 1\n");
        assert_eq!(source.position(0), (1, 1));
        assert_eq!(source.position(2), (2, 1));
        assert_eq!(source.position(6), (2, 3));
        assert_eq!(source.position(99), (3, 1));
    }
}
