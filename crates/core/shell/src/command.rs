//! A simple command: a program and its arguments.

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SimpleCommand {
    /// The program and its arguments; never empty.
    pub words: Vec<String>,
    /// Whether the command ends with `&`.
    pub is_background: bool,
}

impl SimpleCommand {
    /// Returns the program's name without its directory.
    pub fn program(&self) -> &str {
        basename(&self.words[0])
    }

    /// Returns the word after `option`.
    pub fn option_value(&self, option: &str) -> Option<&str> {
        let index = self.words.iter().position(|word| word == option)?;
        self.words.get(index + 1).map(String::as_str)
    }
}

pub(crate) fn basename(program: &str) -> &str {
    program.rsplit('/').next().unwrap_or(program)
}

/// Returns whether `word` is a shell assignment, `NAME=value`.
pub fn is_assignment(word: &str) -> bool {
    let Some((name, _)) = word.split_once('=') else { return false };
    let is_name_char = |c: char| c.is_ascii_alphanumeric() || c == '_';
    !name.is_empty()
        && name.chars().all(is_name_char)
        && !name.starts_with(|c: char| c.is_ascii_digit())
}
