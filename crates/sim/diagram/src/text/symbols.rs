//! The Unicode and ASCII symbols of a text diagram.

use super::Charset;
use crate::event::{DiagramEvent, DiagramEventKind};

/// The characters of a diagram. All are one cell wide wherever they are shown.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Symbols {
    pub(crate) line: char,
    pub(crate) halted: char,
    pub(crate) dash: char,
    pub(crate) late: char,
    pub(crate) rule: char,
    pub(crate) gap: char,
    pub(crate) state: char,
    pub(crate) timer: char,
    pub(crate) disk: char,
    pub(crate) crash: char,
    pub(crate) pause: char,
    pub(crate) fault: char,
    pub(crate) fault_end: char,
    pub(crate) request: char,
    pub(crate) response: char,
    pub(crate) violation: char,
}

const UNICODE: Symbols = Symbols {
    line: '│',
    halted: '┊',
    dash: '─',
    late: '~',
    rule: '═',
    gap: '⋮',
    state: '●',
    timer: '◇',
    disk: '▫',
    crash: '↯',
    pause: '■',
    fault: '▼',
    fault_end: '▲',
    request: '?',
    response: '=',
    violation: '✗',
};

const ASCII: Symbols = Symbols {
    line: '|',
    halted: ':',
    dash: '-',
    late: '~',
    rule: '=',
    gap: ':',
    state: '*',
    timer: '@',
    disk: '%',
    crash: '#',
    pause: 'H',
    fault: 'V',
    fault_end: '^',
    request: '?',
    response: '=',
    violation: 'X',
};

impl Symbols {
    pub(crate) fn new(charset: Charset) -> Self {
        match charset {
            Charset::Ascii => ASCII,
            Charset::Unicode => UNICODE,
        }
    }

    /// Returns the symbol for `event`.
    pub(crate) fn mark(&self, event: &DiagramEvent<'_>) -> char {
        match event.kind {
            DiagramEventKind::Disk => self.disk,
            DiagramEventKind::Fault { is_end: true } => self.fault_end,
            DiagramEventKind::Fault { is_end: false } => match event.first_word() {
                "crash" | "lost" | "wipe" => self.crash,
                "pause" => self.pause,
                _ => self.fault,
            },
            DiagramEventKind::Invoked => self.request,
            DiagramEventKind::Message(_) => 'o',
            DiagramEventKind::Returned => self.response,
            DiagramEventKind::State => self.state,
            DiagramEventKind::Timer => self.timer,
            DiagramEventKind::Violation => self.violation,
        }
    }
}
