//! Shortens oversized messages.
//!
//! The longest strings are shortened first, and only as far as needed. They lose their middle,
//! because a stack trace has its cause at the start in some languages and at the end in others. If
//! that is not enough, attributes, events and links are dropped, also from the middle, and added to
//! OTLP's dropped counts.

use prost::Message;
use synod_otlp_proto::common::v1::any_value::Value as Any;
use synod_otlp_proto::common::v1::{AnyValue, KeyValue};
use synod_otlp_proto::logs::v1::LogRecord;
use synod_otlp_proto::resource::v1::Resource;
use synod_otlp_proto::trace::v1::Span;

use crate::attributes::{NAME_BYTES_MAX, to_text, truncate_text};

/// Maximum stored size of a span or log record.
const MESSAGE_BYTES_MAX: usize = 64 << 10;

/// A resource is repeated in every block that has its rows.
const RESOURCE_BYTES_MAX: usize = 16 << 10;

/// Strings are never shortened below this length.
const TEXT_BYTES_MIN: usize = 512;

/// Space for the marker that replaces the middle of a string.
const MARKER_BYTES_MAX: usize = 40;

/// A message that can be shortened.
pub(crate) trait Shorten: Message {
    const BYTES_MAX: usize = MESSAGE_BYTES_MAX;

    /// Bounds names and ids, and returns the strings that may be shortened.
    fn texts(&mut self) -> Vec<&mut String>;

    /// Drops half of the longest list. Returns `false` if all lists are empty.
    fn halve_longest_list(&mut self) -> bool;
}

pub(crate) fn shorten<M: Shorten>(message: &mut M) {
    while message.encoded_len() > M::BYTES_MAX {
        let lengths: Vec<usize> = message.texts().iter().map(|text| text.len()).collect();
        let excess = message.encoded_len().saturating_sub(M::BYTES_MAX);
        if let Some(bytes_max) = longest_that_fits(&lengths, excess) {
            message.texts().into_iter().for_each(|text| cut_middle(text, bytes_max));
            return;
        }
        if !message.halve_longest_list() {
            return;
        }
    }
}

/// Returns the largest per-string limit that saves `excess` bytes in total, or `None` if there is
/// none.
fn longest_that_fits(lengths: &[usize], excess: usize) -> Option<usize> {
    let is_enough = |bytes_max: usize| {
        lengths.iter().map(|length| length.saturating_sub(bytes_max)).sum::<usize>() >= excess
    };
    let (mut fits, mut too_long) = (TEXT_BYTES_MIN, MESSAGE_BYTES_MAX + 1);
    while too_long - fits > 1 {
        let middle = fits.midpoint(too_long);
        if is_enough(middle) {
            fits = middle;
        } else {
            too_long = middle;
        }
    }
    is_enough(fits).then_some(fits)
}

/// Replaces the middle of `text` with a marker that gives the number of bytes removed.
pub(crate) fn cut_middle(text: &mut String, bytes_max: usize) {
    if text.len() <= bytes_max {
        return;
    }
    let half = bytes_max.saturating_sub(MARKER_BYTES_MAX) / 2;
    let start = (0..=half).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0);
    let end = (text.len() - half..text.len()).find(|at| text.is_char_boundary(*at));
    let end = end.unwrap_or(text.len());
    text.replace_range(start..end, &format!("[… {} bytes cut …]", end - start));
}

impl Shorten for Span {
    fn texts(&mut self) -> Vec<&mut String> {
        truncate_text(&mut self.name, NAME_BYTES_MAX);
        clear_oversized_id(&mut self.parent_span_id);
        let mut texts = vec![&mut self.trace_state];
        texts.extend(self.status.as_mut().map(|status| &mut status.message));
        texts.extend(attribute_texts(&mut self.attributes));
        for event in &mut self.events {
            texts.push(&mut event.name);
            texts.extend(attribute_texts(&mut event.attributes));
        }
        for link in &mut self.links {
            clear_oversized_id(&mut link.trace_id);
            clear_oversized_id(&mut link.span_id);
            texts.push(&mut link.trace_state);
            texts.extend(attribute_texts(&mut link.attributes));
        }
        texts
    }

    fn halve_longest_list(&mut self) -> bool {
        let longest_child_list = self.events.len().max(self.links.len());
        let events =
            self.events.iter_mut().map(|it| (&mut it.attributes, &mut it.dropped_attributes_count));
        let links =
            self.links.iter_mut().map(|it| (&mut it.attributes, &mut it.dropped_attributes_count));
        let span_attributes = (&mut self.attributes, &mut self.dropped_attributes_count);
        let lists: Vec<_> = events.chain(links).chain([span_attributes]).collect();
        let longest = lists.iter().map(|(list, _)| list.len()).max().unwrap_or(0);
        if longest > longest_child_list {
            for (list, dropped) in lists.into_iter().filter(|(list, _)| list.len() > longest / 2) {
                halve(list, dropped);
            }
            true
        } else if self.links.len() >= self.events.len() {
            halve(&mut self.links, &mut self.dropped_links_count)
        } else {
            halve(&mut self.events, &mut self.dropped_events_count)
        }
    }
}

impl Shorten for LogRecord {
    fn texts(&mut self) -> Vec<&mut String> {
        truncate_text(&mut self.severity_text, NAME_BYTES_MAX);
        truncate_text(&mut self.event_name, NAME_BYTES_MAX);
        clear_oversized_id(&mut self.trace_id);
        clear_oversized_id(&mut self.span_id);
        attribute_texts(&mut self.attributes).chain(self.body.as_mut().and_then(as_text)).collect()
    }

    fn halve_longest_list(&mut self) -> bool {
        halve(&mut self.attributes, &mut self.dropped_attributes_count)
    }
}

impl Shorten for Resource {
    const BYTES_MAX: usize = RESOURCE_BYTES_MAX;

    fn texts(&mut self) -> Vec<&mut String> {
        attribute_texts(&mut self.attributes).collect()
    }

    fn halve_longest_list(&mut self) -> bool {
        halve(&mut self.attributes, &mut self.dropped_attributes_count)
    }
}

fn attribute_texts(attributes: &mut [KeyValue]) -> impl Iterator<Item = &mut String> {
    attributes.iter_mut().filter_map(|attribute| {
        truncate_text(&mut attribute.key, NAME_BYTES_MAX);
        as_text(attribute.value.as_mut()?)
    })
}

/// Returns the value's string, if any. A long list, map or byte string is first converted to its
/// display text.
fn as_text(value: &mut AnyValue) -> Option<&mut String> {
    if !matches!(value.value, Some(Any::StringValue(_))) && value.encoded_len() > TEXT_BYTES_MIN {
        value.value = Some(Any::StringValue(to_text(Some(&*value))));
    }
    match &mut value.value {
        Some(Any::StringValue(text)) => Some(text),
        _ => None,
    }
}

fn clear_oversized_id(id: &mut Vec<u8>) {
    if id.len() > 16 {
        id.clear();
    }
}

/// Drops the middle half of `list` and adds the count to `dropped`. Returns `false` if the list is
/// empty.
fn halve<T>(list: &mut Vec<T>, dropped: &mut u32) -> bool {
    let (start, count) = (list.len() / 4, list.len().div_ceil(2));
    list.drain(start..start + count);
    *dropped = dropped.saturating_add(u32::try_from(count).unwrap_or(u32::MAX));
    count > 0
}
