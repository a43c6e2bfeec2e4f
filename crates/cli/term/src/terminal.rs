//! What a person sees: messages on stderr, colour only where it shows, nothing when quiet.
//!
//! Much of it is text of services: what they print, and how they answer probes. So all that goes to a
//! screen passes [`printable`] here, whoever has it printed.

use std::borrow::Cow;
use std::env;
use std::io::{IsTerminal, Write};
use std::os::fd::AsFd;

use clap::ValueEnum;
use synod_sys::poll::{self, PollInterest};

pub use synod_correlate::printable;

/// When to colour.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum ColorChoice {
    /// Always.
    Always,
    /// On a terminal, unless `NO_COLOR` is set.
    #[default]
    Auto,
    /// Never.
    Never,
}

/// A colour by its meaning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    Error,
    Warning,
    Dim,
    Success,
    Bold,
}

/// The two streams of a command.
#[derive(Clone, Copy, Debug)]
pub struct Terminal {
    /// Whether talk is coloured.
    color: bool,
    /// Whether data is coloured.
    data_color: bool,
    quiet: bool,
    /// Whether the talk goes to a screen.
    stderr_is_terminal: bool,
    /// Whether the talk can be redrawn in place.
    can_redraw: bool,
}

impl Terminal {
    pub fn new(choice: ColorChoice, quiet: bool) -> Self {
        let is_terminal = std::io::stderr().is_terminal();
        let no_color = env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        let color = |is_terminal: bool| match choice {
            ColorChoice::Always => true,
            ColorChoice::Auto => is_terminal && !no_color,
            ColorChoice::Never => false,
        };
        let data_color = color(std::io::stdout().is_terminal());
        let color = color(is_terminal);
        let dumb = env::var_os("TERM").is_none_or(|term| term == "dumb");
        let can_redraw = is_terminal && !quiet && !dumb;
        Self { color, data_color, quiet, stderr_is_terminal: is_terminal, can_redraw }
    }

    /// The same, but it says nothing but errors.
    pub fn into_quiet(self) -> Self {
        Self { quiet: true, can_redraw: false, ..self }
    }

    /// The same for painting what goes to stdout.
    pub fn for_stdout(self) -> Self {
        Self { color: self.data_color, ..self }
    }

    pub fn is_colored(&self) -> bool {
        self.color
    }

    /// Prints data on stdout.
    ///
    /// # Errors
    /// When stdout is closed, which ends the command in peace, or full.
    pub fn print(&self, text: &str) -> std::io::Result<()> {
        let text = text.trim_end_matches('\n');
        let text = if self.stdout_is_terminal() { sanitize(text) } else { text.into() };
        writeln!(std::io::stdout(), "{text}")
    }

    pub fn is_quiet(&self) -> bool {
        self.quiet
    }

    pub fn can_redraw(&self) -> bool {
        self.can_redraw
    }

    /// Says something on stderr, unless quiet.
    pub fn info(&self, line: &str) {
        if !self.quiet {
            self.error(line);
        }
    }

    /// Says something on stderr.
    pub fn error(&self, line: &str) {
        let line = if self.stderr_is_terminal { sanitize(line) } else { line.into() };
        // A closed stderr is nobody to tell.
        let _ = writeln!(std::io::stderr(), "{line}");
    }

    /// Prints the error with which a command exits.
    pub fn fatal(&self, message: &str) {
        self.error(&format!("{} {message}", self.paint(Tone::Error, "error:")));
    }

    /// Whether data is shown on a screen: then it may be as wide as that.
    pub fn stdout_is_terminal(&self) -> bool {
        std::io::stdout().is_terminal()
    }

    /// Steers the terminal; only for one that is live.
    pub fn write_raw(&self, sequence: &str) {
        let _ = write!(std::io::stderr(), "{sequence}");
    }

    /// A line that a service printed.
    pub(crate) fn service_line(&self, service: &str, line: &str) {
        self.info(&format!("{} {line}", self.paint(Tone::Dim, &format!("{service} |"))));
    }

    pub fn paint(&self, tone: Tone, text: &str) -> String {
        if !self.color {
            return text.to_owned();
        }
        let code = match tone {
            Tone::Error => "31",
            Tone::Warning => "33",
            Tone::Dim => "2",
            Tone::Success => "32",
            Tone::Bold => "1",
        };
        format!("\x1b[{code}m{text}\x1b[0m")
    }

    /// Columns of the terminal; 100 when unknown.
    pub fn width(&self) -> usize {
        synod_sys::terminal::width().unwrap_or(100).into()
    }

    /// Rows of the terminal; 24 when unknown.
    pub fn height(&self) -> usize {
        synod_sys::terminal::height().unwrap_or(24).into()
    }

    /// Columns for data: those of the screen that it is shown on, else as many as it takes.
    pub fn stdout_width(&self) -> usize {
        if self.stdout_is_terminal() { self.width() } else { usize::MAX }
    }

    /// Completes when nobody can read the data any more, also while there is none.
    pub async fn stdout_closed(&self) {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        // It ends with the process at the latest.
        let watch = move || {
            let stdout = std::io::stdout();
            while let Ok(ready) = poll::wait(&[PollInterest::hangup(stdout.as_fd())], None) {
                if ready[0].readable {
                    let _ = sender.send(());
                    return;
                }
            }
        };
        let is_watched = std::thread::Builder::new().spawn(watch).is_ok();
        if !is_watched || receiver.await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Lines as a screen may have them.
fn sanitize(text: &str) -> Cow<'_, str> {
    let lines: Vec<String> = text.split('\n').map(|line| printable(line, true)).collect();
    lines.join("\n").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sanitizes_each_line() {
        assert_eq!(sanitize("a\n\x1b[2mb\x1b[0m\n\x1bc"), "a\n\x1b[2mb\x1b[0m\n\\u{1b}c");
    }
}
