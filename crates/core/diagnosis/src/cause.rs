//! A cause as it is told: the output.

/// How much of a line is quoted.
const QUOTE_CHARS_MAX: usize = 200;

/// Something that is wrong, why, and what to do about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cause {
    /// The app of the service that is to blame, if one is.
    pub app: Option<String>,
    pub service: Option<String>,
    /// The name of the rule, for programs.
    pub rule: &'static str,
    /// What is wrong, in a sentence.
    pub problem: String,
    /// Why, nearest first.
    pub reasons: Vec<Reason>,
    /// What to do.
    pub remedy: String,
}

/// A step from effect to cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reason {
    /// What is so.
    pub text: String,
    /// When it happened, in milliseconds since the Unix epoch, if it is something that did.
    pub at_ms: Option<u64>,
    /// The command that shows more.
    pub command: Option<String>,
}

impl Reason {
    pub(crate) fn new(text: impl Into<String>, command: impl Into<String>) -> Self {
        Self { text: text.into(), at_ms: None, command: Some(command.into()) }
    }

    /// A line that a service printed. What matters of a long one is told already.
    pub(crate) fn from_output(service: &str, line: &str, command: String) -> Self {
        Self::new(format!("{service} printed: {}", shorten(line)), command)
    }
}

/// The beginning of a text, in one line.
pub(crate) fn shorten(text: &str) -> String {
    let line = text.trim().lines().map(str::trim).collect::<Vec<_>>().join(" ");
    synod_text::truncate(&line, QUOTE_CHARS_MAX)
}
