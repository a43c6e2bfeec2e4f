//! The spans and log lines of one request.

mod tree;

pub(crate) use tree::SpanTree;

use crate::Reason;
use crate::cause::shorten;

/// From how many milliseconds on an answer is slow. The gateway keeps spans of those.
pub const SLOW_MS: u64 = 1000;

/// What is known of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestTrace {
    pub id: String,
    /// What services did for it.
    pub spans: Vec<RequestSpan>,
    /// What they logged about it, and what those in which something failed printed meanwhile; oldest first.
    pub lines: Vec<TraceLogLine>,
}

/// What a service did for a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestSpan {
    pub id: String,
    /// The span that it is a part of.
    pub parent: Option<String>,
    pub app: String,
    pub service: String,
    /// What was done.
    pub name: String,
    /// Which side of a call it is.
    pub role: SpanRole,
    /// When it began, in microseconds since the Unix epoch.
    pub start_us: u64,
    /// How long it took, in microseconds.
    pub duration_us: u64,
    /// Whether it ended with an error.
    pub is_error: bool,
    /// What was said of that error.
    pub message: String,
    /// The status of HTTP that it gave or got.
    pub status: Option<u16>,
    /// Of a call: the URL or the statement.
    pub subject: Option<String>,
    /// Of a call: where it went, as `127.0.0.1:20001`.
    pub address: Option<String>,
    /// The last exception in it. It may have been caught.
    pub exception: Option<SpanException>,
}

/// Which side of a call a span is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SpanRole {
    /// The service answers a request, or works on a message.
    Server,
    /// It calls somebody.
    Client,
    /// Neither.
    #[default]
    Internal,
    /// The gateway has answered in its place.
    Gateway,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpanException {
    /// Its type; may be empty.
    pub kind: String,
    /// What it says; may be empty.
    pub message: String,
    /// Its stack as the language prints it; may be empty.
    pub stack: String,
}

/// A line that a service printed or logged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TraceLogLine {
    pub app: String,
    pub service: String,
    /// When, in microseconds since the Unix epoch.
    pub at_us: u64,
    /// What it says.
    pub text: String,
    /// Whether its level says that it is an error. Plain lines have none, and are judged by their words.
    pub is_error: bool,
    /// Whether it names the trace. Another one may be about another request.
    pub has_trace_id: bool,
}

impl RequestTrace {
    /// Whether a request to this service has failed in it. A call of its own that failed is not enough.
    #[must_use]
    pub fn has_failed_in(&self, app: &str, service: &str) -> bool {
        SpanTree::new(self).failed_in((app, service)).is_some()
    }

    /// Whether this service has taken long over a request of HTTP in it, and all went well.
    #[must_use]
    pub fn is_slow_in(&self, app: &str, service: &str) -> bool {
        let mut requests =
            self.spans.iter().filter(|span| span.owner() == (app, service) && span.is_request());
        requests.any(|span| span.status.is_some() && span.duration_us >= SLOW_MS * 1000)
            && SpanTree::new(self).failed_root().is_none()
    }
}

impl RequestSpan {
    pub(crate) fn owner(&self) -> (&str, &str) {
        (&self.app, &self.service)
    }

    pub(crate) fn end_us(&self) -> u64 {
        self.start_us.saturating_add(self.duration_us)
    }

    pub(crate) fn is_request(&self) -> bool {
        matches!(self.role, SpanRole::Server | SpanRole::Gateway)
    }

    /// Its name, with what it asked for: SDKs name a call by its method or its verb alone.
    pub(crate) fn title(&self) -> String {
        let Some(subject) = &self.subject else { return shorten(&self.name) };
        let is_url = subject.starts_with("http://") || subject.starts_with("https://");
        match self.name.split(' ').next().filter(|_| is_url) {
            Some(method) => shorten(&format!("{method} {subject}")),
            None => shorten(subject),
        }
    }

    /// What it says itself of its error, beyond a status.
    pub(crate) fn error_text(&self) -> Option<String> {
        let error_message = || Some(self.message.clone()).filter(|message| !message.is_empty());
        self.exception.as_ref().map(SpanException::text).or_else(error_message)
    }

    /// How it ended, in a line.
    pub(crate) fn outcome(&self) -> String {
        let title = self.title();
        match (self.error_text(), self.status) {
            (Some(error), _) => format!("{title} failed: {}", shorten(&error)),
            (None, Some(status)) if self.role == SpanRole::Client => {
                format!("{title} got {status}")
            }
            (None, Some(status)) => format!("{title} answered {status}"),
            (None, None) => format!("{title} ended with an error"),
        }
    }

    /// Something about it, as a reason.
    pub(crate) fn reason(&self, text: &str) -> Reason {
        let text = format!("{}: {text}", self.service);
        Reason { text, at_ms: Some(self.start_us / 1000), command: None }
    }
}

impl SpanException {
    pub(crate) fn text(&self) -> String {
        let parts = [self.kind.as_str(), self.message.trim()];
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(": ")
    }

    /// The innermost frame that is not a library's.
    pub(crate) fn app_frame(&self) -> Option<&str> {
        const LIBRARIES: [&str; 7] = [
            "-packages/",
            "/lib/python",
            "<frozen",
            "node_modules/",
            "node:",
            "java.base/",
            "<anonymous>)",
        ];
        let is_app_code = |frame: &&str| !LIBRARIES.iter().any(|library| frame.contains(library));
        let frames = |prefix: &'static str| {
            self.stack.lines().filter_map(move |line| line.trim().strip_prefix(prefix))
        };
        // Python prints it last, the others first.
        frames("File ").rfind(is_app_code).or_else(|| frames("at ").find(is_app_code))
    }
}

pub(crate) fn format_millis(us: u64) -> String {
    format!("{} ms", us.div_ceil(1000))
}

#[cfg(test)]
mod tests;
