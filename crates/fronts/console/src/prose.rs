//! Message text in which backticks mark code.

/// Sentences with commands and names between backticks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Prose(pub(crate) String);

impl Prose {
    /// Splits the text at backticks into `(is_code, text)` parts.
    pub(crate) fn parts(&self) -> Vec<(bool, &str)> {
        if self.0.matches('`').count() % 2 == 1 {
            return vec![(false, &self.0)];
        }
        self.0.split('`').enumerate().map(|(index, part)| (index % 2 == 1, part)).collect()
    }
}
