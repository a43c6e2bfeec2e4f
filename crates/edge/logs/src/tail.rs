//! Keeps the last lines of a query.

use std::collections::VecDeque;

use crate::{LogLine, LogStream};

/// The maximum tail length, because the tail is buffered in memory.
const TAIL_LINES_MAX: usize = 100_000;

#[derive(Debug)]
pub struct TailBuffer {
    lines: VecDeque<LogLine>,
    printed: usize,
    capacity: usize,
}

impl TailBuffer {
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        Self { lines: VecDeque::new(), printed: 0, capacity: capacity.min(TAIL_LINES_MAX) }
    }

    pub fn push(&mut self, line: LogLine) {
        // Synod's own notices do not count toward the tail.
        let is_printed = |line: &LogLine| line.stream != LogStream::Synod;
        self.printed += usize::from(is_printed(&line));
        self.lines.push_back(line);
        while self.printed > self.capacity {
            self.printed -= usize::from(self.lines.pop_front().as_ref().is_some_and(is_printed));
        }
    }

    #[must_use]
    pub fn into_lines(self) -> VecDeque<LogLine> {
        self.lines
    }
}
