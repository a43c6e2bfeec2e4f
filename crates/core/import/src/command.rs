//! A service's `run` command. All text is in manifest syntax, where `${...}` is a reference.

use std::sync::LazyLock;

use regex_lite::Regex;

pub(crate) const INSTANCE_PORT: &str = "${instance.port}";

static PORT_VARIABLE: LazyLock<Regex> = LazyLock::new(|| regex(r"\$PORT\b|\$\{PORT(:?-\d+)?\}"));

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RunCommand {
    /// A script for `sh -c`.
    Shell(String),
    /// A program and its arguments; never empty.
    Words(Vec<String>),
}

impl RunCommand {
    /// Splits a built-in command at spaces, without any quoting.
    pub(crate) fn from_plain(words: &str) -> Self {
        Self::Words(words.split(' ').map(str::to_owned).collect())
    }

    /// Recognizes `sh -c SCRIPT`. Returns `None` if `words` is empty.
    pub(crate) fn from_words(words: Vec<String>) -> Option<Self> {
        match &words[..] {
            [] => None,
            [shell, flag, script] if ["sh", "/bin/sh"].contains(&&**shell) && flag == "-c" => {
                Some(Self::Shell(script.clone()))
            }
            _ => Some(Self::Words(words)),
        }
    }

    /// Converts a shell command line, and keeps the shell only if the line needs one.
    pub(crate) fn from_shell_line(line: &str) -> Self {
        let needs_shell = PORT_VARIABLE
            .replace_all(line, "")
            .contains(['$', '`', '|', '&', ';', '<', '>', '*', '?', '(', '~', '\n']);
        let is_program = |word: &String| !word.contains('=') && !["exec", "cd"].contains(&&**word);
        let words = shlex::split(line).filter(|words| words.first().is_some_and(is_program));
        let with_port = |word: &String| {
            PORT_VARIABLE.replace_all(word, regex_lite::NoExpand(INSTANCE_PORT)).into()
        };
        match words {
            Some(words) if !needs_shell => Self::Words(words.iter().map(with_port).collect()),
            _ => Self::Shell(escape_references(line)),
        }
    }

    /// Returns the program, or `None` for a script.
    pub(crate) fn program(&self) -> Option<&str> {
        match self {
            Self::Shell(_) => None,
            Self::Words(words) => words.first().map(String::as_str),
        }
    }

    pub(crate) fn texts(&self) -> &[String] {
        match self {
            Self::Shell(script) => std::slice::from_ref(script),
            Self::Words(words) => words,
        }
    }

    pub(crate) fn texts_mut(&mut self) -> &mut [String] {
        match self {
            Self::Shell(script) => std::slice::from_mut(script),
            Self::Words(words) => words,
        }
    }

    /// Returns whether the command passes the instance's port to its program.
    pub(crate) fn uses_instance_port(&self) -> bool {
        self.texts().iter().any(|text| text.contains(INSTANCE_PORT) || PORT_VARIABLE.is_match(text))
    }
}

/// Escapes `${`, so that the text contains no references.
pub(crate) fn escape_references(text: &str) -> String {
    static DOLLARS: LazyLock<Regex> = LazyLock::new(|| regex(r"(\$+)\{"));
    DOLLARS.replace_all(text, "${1}${1}{").into_owned()
}

/// Quotes `word` for `sh`, and escapes references.
pub(crate) fn shell_quote(word: &str) -> String {
    escape_references(&shlex::try_quote(word).unwrap_or_default())
}

pub(crate) fn regex(text: &str) -> Regex {
    Regex::new(text).expect("built-in patterns are valid")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_shell_only_if_needed() {
        let shell = |script: &str| RunCommand::Shell(script.to_owned());
        for (line, expected) in [
            (
                "gunicorn app:app -b :$PORT",
                RunCommand::from_plain("gunicorn app:app -b :${instance.port}"),
            ),
            ("rails s -p ${PORT:-3000}", RunCommand::from_plain("rails s -p ${instance.port}")),
            ("migrate && serve", shell("migrate && serve")),
            ("QUEUE=mail rake work", shell("QUEUE=mail rake work")),
            ("serve ${PORT_ADMIN}", shell("serve $${PORT_ADMIN}")),
            ("echo 'open", shell("echo 'open")),
        ] {
            assert_eq!(RunCommand::from_shell_line(line), expected);
        }
    }
}
