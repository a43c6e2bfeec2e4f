//! Finds the last N entries across output lines and OpenTelemetry records. A start time alone is
//! not enough, since entries may share a timestamp.

use std::collections::VecDeque;
use std::time::Duration;

use anyhow::Result;
use synod_logs::{LogLine, LogQuery, LogReader};
use synod_telemetry::Log;

use super::unix_ms_ago;
use crate::trace::line_filter::TraceLineFilter;

/// The output lines that may belong to the tail.
pub(super) struct LogTail {
    len: usize,
    /// The lines' timestamps, sorted.
    times_us: Vec<u64>,
    /// The time at which reading started.
    now_us: u64,
}

/// The position of the tail's first output line.
#[derive(Default)]
pub(super) struct TailStart {
    pub(super) at_us: u64,
    /// The number of lines at exactly `at_us` to skip.
    skip: usize,
}

impl LogTail {
    /// Collects the timestamps of the lines, which are read again for printing.
    pub(super) async fn read(reader: &LogReader, query: &LogQuery, len: usize) -> Result<Self> {
        let now_us = unix_ms_ago(Duration::ZERO)? * 1000;
        // With a trace filter, the second pass reads all lines to find stack traces, so count all
        // matches here.
        let tail = query.filter.trace.is_none().then_some(len);
        let mut lines = reader.query(LogQuery { tail, follow: false, ..query.clone() })?;
        let mut times_us = Vec::new();
        while let Some(line) = lines.next().await? {
            times_us.push(line.at_us);
        }
        times_us.sort_unstable();
        Ok(Self { len, times_us, now_us })
    }

    /// Returns the earliest time that a record in the tail can have.
    pub(super) fn since_us(&self) -> u64 {
        self.times_us.len().checked_sub(self.len).map_or(0, |first| self.time_us(first))
    }

    /// Drops the records before the tail. A record comes before a line of the same time.
    pub(super) fn trim(self, records: &mut VecDeque<Log>) -> TailStart {
        let mut first = 0;
        for _ in self.len..self.times_us.len() + records.len() {
            let line_us = self.times_us.get(first).copied().unwrap_or(u64::MAX);
            if records.front().is_some_and(|log| log.at_us <= line_us) {
                records.pop_front();
            } else {
                first += 1;
            }
        }
        let at_us = self.time_us(first);
        let skip = self.times_us[..first].iter().filter(|time_us| **time_us == at_us).count();
        TailStart { at_us, skip }
    }

    /// Returns a line's timestamp, or `now_us` if `index` is past the end.
    fn time_us(&self, index: usize) -> u64 {
        self.times_us.get(index).copied().unwrap_or(self.now_us)
    }
}

impl TailStart {
    /// Returns whether to print `line`. Must be called for every line, in order.
    pub(super) fn accept(&mut self, line: &LogLine, filter: Option<&mut TraceLineFilter>) -> bool {
        if line.at_us == self.at_us && self.skip > 0 {
            self.skip -= usize::from(filter.is_none_or(|filter| filter.matches(line)));
            return false;
        }
        line.at_us >= self.at_us && filter.is_none_or(|filter| filter.accept(line))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_start_at_first_line_of_full_tail() {
        let since_us = |len| LogTail { len, times_us: vec![10, 20, 30], now_us: 99 }.since_us();
        assert_eq!([0, 1, 3, 4].map(since_us), [99, 30, 10, 0]);
    }
}
