//! Finds rows, the newest first.
//!
//! Blocks are taken in the order of their newest row. One is read only when its summary says that it may have what
//! is wanted, and the search ends when all that is left is older than what was found. What stands in messages alone
//! is looked for in these, for so long.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use memchr::memmem::{self, Finder};
use prost::Message;
use synod_otlp_proto::common::v1::KeyValue;

use crate::QueryError;
use crate::attributes::text_of;
use crate::rows::Columns;
use crate::table::Source;
use crate::want::{GroupFilter, Want};

/// How long a search may read messages.
pub(crate) const TIME_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hit {
    pub(crate) at_us: u64,
    pub(crate) trace: [u8; 16],
    /// Which of the sources has it, and where.
    pub(crate) source: usize,
    pub(crate) row: usize,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Found {
    /// The newest first.
    pub(crate) hits: Vec<Hit>,
    /// Whether there may be more.
    pub(crate) is_cut: bool,
    /// Set when time was up: nothing older was looked at.
    pub(crate) searched_since_us: Option<u64>,
}

/// How many rows are enough.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Enough {
    pub(crate) hits: usize,
    /// So many more are found that are as old as the last of these. A page ends at a time, and the next one would
    /// miss them.
    pub(crate) ties: usize,
    /// Whether only the newest row of each trace counts.
    pub(crate) by_trace: bool,
}

/// Finds the newest rows.
pub(crate) fn search(
    sources: &[Source],
    want: &Want<'_>,
    enough: Enough,
) -> Result<Found, QueryError> {
    let groups = GroupFilter::of(want);
    let words = Words::of(want);
    let began = Instant::now();
    let mut best = Best { enough, hits: Vec::new(), pruned: 0, floor_us: 0, is_cut: false };
    for (number, source) in sources.iter().enumerate() {
        if source.at_us_max() < best.floor_us.max(want.at_us.start) {
            // All that follow are older still.
            break;
        }
        if !source.may_have(want, &groups) {
            continue;
        }
        if words.is_some() && began.elapsed() > TIME_MAX {
            let Best { hits, is_cut, .. } = best.sorted();
            return Ok(Found { hits, is_cut, searched_since_us: Some(source.at_us_max()) });
        }
        let Some(columns) = source.columns()? else { continue };
        let columns = columns.get();
        let keys: Vec<bool> = columns.keys.iter().map(|key| want.fits(key)).collect();
        if !keys.contains(&true) {
            continue;
        }
        let mut messages = Messages::of(source, columns);
        let senders: Vec<_> = match &words {
            Some(words) => {
                columns.resources.iter().map(|resource| words.missing(resource)).collect()
            }
            None => Vec::new(),
        };
        for row in (0..columns.len()).rev() {
            let (at_us, trace) = (columns.at_us[row], columns.trace[row]);
            let fits = keys[usize::from(columns.key[row])]
                && want.at_us.contains(&at_us)
                && at_us >= best.floor_us
                && want.duration_us.contains(&columns.duration_us[row])
                && want.trace.is_none_or(|want| want == trace);
            if !fits {
                continue;
            }
            if let Some(words) = &words {
                let missing = &senders[usize::from(columns.resource[row])];
                if !messages.may_have(row, words, missing)? {
                    continue;
                }
                let Some(message) = messages.get(row)? else { continue };
                if !words.are_in(message, missing) {
                    continue;
                }
            }
            best.add(Hit { at_us, trace, source: number, row });
        }
        best.prune();
    }
    let Best { hits, is_cut, .. } = best.sorted();
    Ok(Found { hits, is_cut, searched_since_us: None })
}

/// The newest hits so far.
struct Best {
    enough: Enough,
    hits: Vec<Hit>,
    /// How many there were after the last pruning.
    pruned: usize,
    /// Older ones are not wanted any more.
    floor_us: u64,
    is_cut: bool,
}

impl Best {
    fn add(&mut self, hit: Hit) {
        self.hits.push(hit);
        if self.hits.len() >= 2 * self.pruned + 1024 {
            self.prune();
        }
    }

    fn prune(&mut self) {
        // The later of two equal ones came later.
        self.hits.sort_by_key(|hit| std::cmp::Reverse(hit.at_us));
        if self.enough.by_trace {
            let mut seen = HashSet::new();
            self.hits.retain(|hit| seen.insert(hit.trace));
        }
        let Enough { hits, ties, .. } = self.enough;
        if let Some(last_us) = self.hits.get(hits - 1).map(|hit| hit.at_us) {
            let end = self.hits.partition_point(|hit| hit.at_us >= last_us).min(hits + ties);
            self.is_cut |= end < self.hits.len();
            self.hits.truncate(end);
            // Until one was left out, an older one still tells that there are more.
            if self.is_cut {
                self.floor_us = last_us;
            }
        }
        self.pruned = self.hits.len();
    }

    fn sorted(mut self) -> Self {
        self.prune();
        self
    }
}

/// What has to stand in messages, or with attributes in their sender's resource.
struct Words<'a> {
    text: Option<Finder<'a>>,
    attributes: &'a [(String, String)],
}

/// The parts of a span that have attributes.
#[derive(Clone, PartialEq, Message)]
struct SpanAttributes {
    #[prost(message, repeated, tag = "9")]
    attributes: Vec<KeyValue>,
    #[prost(message, repeated, tag = "11")]
    events: Vec<EventAttributes>,
}

/// The same of a span's event.
#[derive(Clone, PartialEq, Message)]
struct EventAttributes {
    #[prost(message, repeated, tag = "3")]
    attributes: Vec<KeyValue>,
}

/// The same of a resource.
#[derive(Clone, PartialEq, Message)]
struct ResourceAttributes {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<KeyValue>,
}

impl<'a> Words<'a> {
    fn of(want: &Want<'a>) -> Option<Self> {
        let text = want.text.filter(|text| !text.is_empty());
        let is_any = text.is_some() || !want.attributes.is_empty();
        is_any.then(|| Self { text: text.map(Finder::new), attributes: want.attributes })
    }

    /// The attributes that a resource does not have, so the message must.
    fn missing(&self, resource: &[u8]) -> Vec<usize> {
        let has = ResourceAttributes::decode(resource).unwrap_or_default().attributes;
        let is_missing = |number: &usize| !has_attribute(&has, &self.attributes[*number]);
        (0..self.attributes.len()).filter(is_missing).collect()
    }

    fn are_in(&self, message: &[u8], missing: &[usize]) -> bool {
        if self.text.as_ref().is_some_and(|text| text.find(message).is_none()) {
            return false;
        }
        if missing.is_empty() {
            return true;
        }
        let span = SpanAttributes::decode(message).unwrap_or_default();
        let mut has = span.attributes;
        has.extend(span.events.into_iter().flat_map(|event| event.attributes));
        missing.iter().all(|number| has_attribute(&has, &self.attributes[*number]))
    }
}

fn has_attribute(attributes: &[KeyValue], (name, value): &(String, String)) -> bool {
    attributes.iter().any(|one| one.key == *name && text_of(one.value.as_ref()) == *value)
}

/// Columns from wherever they are.
pub(crate) enum ColumnsOf<'a> {
    Disk(Columns),
    Memory(&'a Columns),
}

impl ColumnsOf<'_> {
    pub(crate) fn get(&self) -> &Columns {
        match self {
            Self::Disk(columns) => columns,
            Self::Memory(columns) => columns,
        }
    }
}

impl Source {
    pub(crate) fn may_have(&self, want: &Want<'_>, groups: &GroupFilter) -> bool {
        match self {
            Self::Memory(_) => true,
            Self::Disk(block) => {
                let head = &block.head;
                head.at_us_min < want.at_us.end
                    && head.at_us_max >= want.at_us.start
                    && want.trace.is_none_or(|trace| head.filter.may_have(&trace))
                    && head.groups.iter().any(|group| groups.lets(group))
            }
        }
    }

    /// The columns, unless they are damaged.
    pub(crate) fn columns(&self) -> Result<Option<ColumnsOf<'_>>, QueryError> {
        match self {
            Self::Memory(rows) => Ok(Some(ColumnsOf::Memory(&rows.columns))),
            Self::Disk(block) => {
                let columns = block.columns()?;
                if columns.is_none() {
                    tracing::warn!(block = block.head.number, "telemetry is damaged, and left out");
                }
                Ok(columns.map(ColumnsOf::Disk))
            }
        }
    }
}

/// The messages of a source, of which it reads a piece at a time.
pub(crate) struct Messages<'a> {
    source: &'a Source,
    columns: &'a Columns,
    piece: Option<Piece>,
}

struct Piece {
    number: usize,
    /// Where it begins among all messages.
    start: usize,
    /// Empty when it is damaged.
    bytes: Vec<u8>,
    /// Whether the text and the names of the attributes that are looked for stand in it at all.
    has: Option<(bool, Vec<bool>)>,
}

impl<'a> Messages<'a> {
    pub(crate) fn of(source: &'a Source, columns: &'a Columns) -> Self {
        Self { source, columns, piece: None }
    }

    /// The message of a row, unless it is damaged.
    pub(crate) fn get(&mut self, row: usize) -> Result<Option<&[u8]>, QueryError> {
        let place = self.columns.body(row);
        if let Source::Memory(rows) = self.source {
            return Ok(Some(&rows.bodies[place]));
        }
        let piece = &*self.piece_of(row)?;
        let place = place.start.checked_sub(piece.start).zip(place.end.checked_sub(piece.start));
        Ok(place.and_then(|(start, end)| piece.bytes.get(start..end)))
    }

    /// Whether a row's message may have what is looked for: most pieces do not have it at all.
    fn may_have(
        &mut self,
        row: usize,
        words: &Words<'_>,
        missing: &[usize],
    ) -> Result<bool, QueryError> {
        if matches!(self.source, Source::Memory(_)) {
            return Ok(true);
        }
        let piece = self.piece_of(row)?;
        let bytes = &piece.bytes;
        let (has_text, has_names) = piece.has.get_or_insert_with(|| {
            let has_text = words.text.as_ref().is_none_or(|text| text.find(bytes).is_some());
            let has_name =
                |(name, _): &(String, String)| memmem::find(bytes, name.as_bytes()).is_some();
            (has_text, words.attributes.iter().map(has_name).collect())
        });
        Ok(*has_text && missing.iter().all(|number| has_names[*number]))
    }

    fn piece_of(&mut self, row: usize) -> Result<&mut Piece, QueryError> {
        let Source::Disk(block) = self.source else {
            unreachable!("rows in memory have no pieces")
        };
        let number = block.piece_of(row);
        if self.piece.as_ref().is_none_or(|piece| piece.number != number) {
            let first = block.first_row(number);
            let start = if first == 0 {
                0
            } else {
                self.columns.end.get(first - 1).map_or(0, |end| *end as usize)
            };
            let bytes = block.piece(number)?.unwrap_or_default();
            self.piece = Some(Piece { number, start, bytes, has: None });
        }
        Ok(self.piece.as_mut().expect("it was read above"))
    }
}

/// Calls `each` with every hit, its key and the messages of its sender and itself, source by source.
pub(crate) fn read(
    sources: &[Source],
    hits: &[Hit],
    mut each: impl FnMut(usize, &Columns, &Hit, &[u8]),
) -> Result<(), QueryError> {
    let mut order: Vec<usize> = (0..hits.len()).collect();
    order.sort_unstable_by_key(|number| (hits[*number].source, hits[*number].row));
    for together in order.chunk_by(|one, other| hits[*one].source == hits[*other].source) {
        let source = &sources[hits[together[0]].source];
        let Some(columns) = source.columns()? else { continue };
        let columns = columns.get();
        let mut messages = Messages::of(source, columns);
        for number in together {
            let hit = &hits[*number];
            if let Some(message) = messages.get(hit.row)? {
                each(*number, columns, hit, message);
            }
        }
    }
    Ok(())
}

/// The oldest rows of a trace, in no order. Its root is among them, which the others hang from.
pub(crate) fn first_of_trace(
    sources: &[Source],
    trace: [u8; 16],
    rows_max: usize,
) -> Result<Found, QueryError> {
    let prune = |found: &mut Found| {
        if found.hits.len() > rows_max {
            found.hits.select_nth_unstable_by_key(rows_max, |hit| hit.at_us);
            found.hits.truncate(rows_max);
            found.is_cut = true;
        }
    };
    let mut found = Found::default();
    traces(sources, &HashSet::from([trace]), |_, hit| {
        found.hits.push(*hit);
        if found.hits.len() >= 2 * rows_max {
            prune(&mut found);
        }
    })?;
    prune(&mut found);
    Ok(found)
}

/// The rows of traces, with which their summaries are made.
pub(crate) fn traces(
    sources: &[Source],
    wanted: &HashSet<[u8; 16]>,
    mut each: impl FnMut(&Columns, &Hit),
) -> Result<(), QueryError> {
    for (number, source) in sources.iter().enumerate() {
        let may_have = match source {
            Source::Memory(_) => true,
            Source::Disk(block) => wanted.iter().any(|trace| block.head.filter.may_have(trace)),
        };
        if !may_have {
            continue;
        }
        let Some(columns) = source.columns()? else { continue };
        let columns = columns.get();
        let mut last = ([0; 16], false);
        for (row, trace) in columns.trace.iter().enumerate() {
            // The spans of a trace often come together.
            if last.0 != *trace {
                last = (*trace, wanted.contains(trace));
            }
            if last.1 {
                each(
                    columns,
                    &Hit { at_us: columns.at_us[row], trace: *trace, source: number, row },
                );
            }
        }
    }
    Ok(())
}
