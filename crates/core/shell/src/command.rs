//! A simple command: a program and its arguments.

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SimpleCommand {
    /// The program comes first, and there is one.
    pub words: Vec<String>,
    /// A shell goes on without waiting for it.
    pub is_background: bool,
}

impl SimpleCommand {
    /// The program's name without its directory.
    pub fn program(&self) -> &str {
        basename(&self.words[0])
    }

    /// The word after `option`.
    pub fn option_value(&self, option: &str) -> Option<&str> {
        let index = self.words.iter().position(|word| word == option)?;
        self.words.get(index + 1).map(String::as_str)
    }
}

pub(crate) fn basename(program: &str) -> &str {
    program.rsplit('/').next().unwrap_or(program)
}

/// Whether this is `NAME=value`, which shells take as a variable before a command.
pub fn is_assignment(word: &str) -> bool {
    let Some((name, _)) = word.split_once('=') else { return false };
    let is_name_char = |c: char| c.is_ascii_alphanumeric() || c == '_';
    !name.is_empty()
        && name.chars().all(is_name_char)
        && !name.starts_with(|c: char| c.is_ascii_digit())
}
