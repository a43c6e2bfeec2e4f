//! Checks shell commands from the docs against a clap parser.

use clap::error::{ContextKind, ErrorKind};
use clap::{Error, Parser};

#[derive(Clone, Debug)]
pub struct DocCommand {
    /// The `file:line` of the code block.
    pub location: String,
    /// The program and its arguments.
    pub words: Vec<String>,
    /// Whether the command is inline code, which may omit arguments.
    pub is_inline: bool,
}

impl DocCommand {
    /// If this command runs `program`, such as `cargo xtask`, returns a copy with `program` as a
    /// single first word.
    #[must_use]
    pub fn for_program(&self, program: &str) -> Option<Self> {
        let program_words: Vec<&str> = program.split(' ').collect();
        let (prefix, arguments) = self.words.split_at_checked(program_words.len())?;
        let words = [program.to_owned()].into_iter().chain(arguments.iter().cloned()).collect();
        (prefix == program_words).then(|| Self { words, ..self.clone() })
    }

    /// Returns the error if `P` rejects the command. Upper-case words and variables are
    /// placeholders for any value.
    #[must_use]
    pub fn parse_error<P: Parser>(&self) -> Option<String> {
        let mut words = self.words.clone();
        words.retain(|word| !["...", "…"].contains(&word.as_str()));
        let mut may_be_incomplete = self.is_inline;
        loop {
            let error = P::try_parse_from(&words).err()?;
            // The parser stops at the first invalid value, so remove the placeholder and retry.
            if let Some(index) = placeholder_index(&error, &words) {
                let start = if words[index - 1].starts_with('-') && !words[index].starts_with('-') {
                    index - 1
                } else {
                    index
                };
                words.drain(start..=index);
                may_be_incomplete = true;
                continue;
            }
            let reason = error.to_string();
            let reason = reason.lines().next().unwrap_or_default();
            let is_help =
                matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion);
            let is_accepted = is_help || (may_be_incomplete && is_incomplete(&error));
            return (!is_accepted)
                .then(|| format!("{}: `{}`: {reason}", self.location, self.words.join(" ")));
        }
    }
}

/// Returns the index of the rejected word if it is a placeholder.
fn placeholder_index(error: &Error, words: &[String]) -> Option<usize> {
    let value =
        error.get(ContextKind::InvalidValue).or(error.get(ContextKind::InvalidSubcommand))?;
    let value = value.to_string();
    let is_capitals = value.contains(char::is_uppercase) && !value.contains(char::is_lowercase);
    let index = words.iter().skip(1).position(|word| word.contains(&value))?;
    (is_capitals || value.contains('$')).then_some(index + 1)
}

fn is_incomplete(error: &Error) -> bool {
    match error.kind() {
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
        | ErrorKind::MissingRequiredArgument
        | ErrorKind::MissingSubcommand => true,
        _ => error.get(ContextKind::InvalidValue).is_some_and(|value| value.to_string().is_empty()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[arg(long)]
        port: u16,
    }

    #[test]
    fn only_inline_commands_may_omit_arguments() {
        for (line, is_inline, is_rejected) in [
            ("x --port 1", false, false),
            ("x --port PORT", false, false),
            ("x --port $port", false, false),
            ("x --port eighty", true, true),
            ("x --port PORT --prot", false, true),
            ("x --prot 1", true, true),
            ("x", false, true),
            ("x", true, false),
            ("x --port", false, true),
            ("x --port", true, false),
        ] {
            let words = line.split(' ').map(str::to_owned).collect();
            let command = DocCommand { location: String::new(), words, is_inline };
            assert_eq!(command.parse_error::<Cli>().is_some(), is_rejected, "{line}");
        }
    }
}
