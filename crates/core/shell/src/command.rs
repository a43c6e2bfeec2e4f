//! A simple command: a program and its arguments.

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Command {
    /// The program comes first, and there is one.
    pub words: Vec<String>,
    /// A shell goes on without waiting for it.
    pub is_background: bool,
}

impl Command {
    /// The program's name without its directory.
    pub fn program(&self) -> &str {
        base(&self.words[0])
    }

    /// The word after `option`.
    pub fn value(&self, option: &str) -> Option<&str> {
        let at = self.words.iter().position(|word| word == option)?;
        self.words.get(at + 1).map(String::as_str)
    }
}

pub(crate) fn base(program: &str) -> &str {
    program.rsplit('/').next().unwrap_or(program)
}

/// Whether this is `NAME=value`, which shells take as a variable before a command.
pub fn is_assignment(word: &str) -> bool {
    let Some((name, _)) = word.split_once('=') else { return false };
    let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_';
    !name.is_empty() && name.chars().all(is_part) && !name.starts_with(|c: char| c.is_ascii_digit())
}
