//! The output of a diagnosis.

/// The maximum length of a quoted line.
const QUOTE_CHARS_MAX: usize = 200;

/// A problem, with its evidence and a remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cause {
    /// The app of the responsible service, if any.
    pub app: Option<String>,
    pub service: Option<String>,
    /// The machine-readable rule id.
    pub rule: &'static str,
    /// A one-sentence description.
    pub problem: String,
    /// The evidence, from the symptom to the root cause.
    pub reasons: Vec<Reason>,
    pub remedy: String,
}

/// One piece of evidence for a [`Cause`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reason {
    pub text: String,
    /// The time of the event, if any, in milliseconds since the Unix epoch.
    pub at_ms: Option<u64>,
    /// A command that shows details.
    pub command: Option<String>,
}

impl Reason {
    pub(crate) fn new(text: impl Into<String>, command: impl Into<String>) -> Self {
        Self { text: text.into(), at_ms: None, command: Some(command.into()) }
    }

    /// Quotes a line of a service's output. Long lines are truncated, since the cause already has
    /// the relevant part.
    pub(crate) fn from_output(service: &str, line: &str, command: String) -> Self {
        Self::new(format!("{service} printed: {}", shorten(line)), command)
    }
}

/// Joins `text` into one line and truncates it.
pub(crate) fn shorten(text: &str) -> String {
    let line = text.trim().lines().map(str::trim).collect::<Vec<_>>().join(" ");
    synod_text::truncate(&line, QUOTE_CHARS_MAX)
}
