//! Looks at all rows of a time, where a search finds only the newest. It reads columns and no messages.

use std::collections::HashMap;
use std::time::Instant;

use xxhash_rust::xxh3::xxh3_64;

use crate::rows::Columns;
use crate::search::{Hit, TIME_MAX};
use crate::table::Source;
use crate::view::{Operation, Sighting};
use crate::want::{GroupFilter, Want, hash};
use crate::{QueryError, TraceId};

/// So many spans tell well enough where time goes.
const SPANS_MAX: usize = 200_000;

/// The spans by service and name, and since when they were looked at if there are too many.
pub(crate) fn operations(
    sources: &[Source],
    want: &Want<'_>,
) -> Result<(Vec<Operation>, Option<u64>), QueryError> {
    let mut found: HashMap<(String, String), Operation> = HashMap::new();
    let mut spans = 0;
    let since_us = blocks(sources, want, |_, columns, rows| {
        let mut durations = vec![Vec::new(); columns.keys.len()];
        for row in rows {
            durations[usize::from(columns.key[*row])].push(columns.duration_us[*row]);
        }
        for (key, durations) in columns.keys.iter().zip(durations).filter(|(_, of)| !of.is_empty())
        {
            let (service, name) = (key.service.clone(), key.name.clone());
            let place = found.entry((service.clone(), name.clone()));
            let operation =
                place.or_insert(Operation { service, name, errors: 0, durations_us: Vec::new() });
            operation.errors += if key.level > 0 { durations.len() } else { 0 };
            operation.durations_us.extend(durations);
        }
        spans += rows.len();
        spans < SPANS_MAX
    })?;
    let mut found: Vec<_> = found.into_values().collect();
    found.iter_mut().for_each(|operation| operation.durations_us.sort_unstable());
    found.sort_unstable_by(|one, other| {
        (&one.service, &one.name).cmp(&(&other.service, &other.name))
    });
    Ok((found, since_us))
}

/// One span for each step of time, factor of two in duration, and outcome: the first one.
pub(crate) fn scatter(
    sources: &[Source],
    want: &Want<'_>,
    step_us: u64,
) -> Result<Vec<Sighting>, QueryError> {
    let mut cells: HashMap<_, Sighting> = HashMap::new();
    blocks(sources, want, |_, columns, rows| {
        let key = |row: usize| &columns.keys[usize::from(columns.key[row])];
        let mut longest: HashMap<[u8; 16], (usize, bool)> = HashMap::with_capacity(rows.len());
        for &row in rows {
            let (known, is_error) = longest.entry(columns.trace[row]).or_insert((row, false));
            *is_error |= key(row).level > 0;
            if columns.duration_us[row] > columns.duration_us[*known] {
                *known = row;
            }
        }
        for (trace, (row, is_error)) in longest {
            let (start_us, duration_us) = (columns.at_us[row], columns.duration_us[row]);
            let cell = (start_us / step_us.max(1), duration_us.max(1).ilog2(), is_error);
            if cells.get(&cell).is_none_or(|known| start_us < known.start_us) {
                let (trace_id, name) = (TraceId(trace), key(row).name.clone());
                cells.insert(cell, Sighting { trace_id, name, start_us, duration_us, is_error });
            }
        }
        true
    })?;
    Ok(cells.into_values().collect())
}

/// Of each sender and name the newest rows in each step of time, and the last ones before a counter began anew.
pub(crate) fn thinned(
    sources: &[Source],
    want: &Want<'_>,
    step_us: u64,
    hits_max: usize,
) -> Result<Vec<Hit>, QueryError> {
    // One export may have several rows of a name.
    let mut newest: HashMap<_, Vec<Hit>> = HashMap::new();
    blocks(sources, want, |source, columns, rows| {
        let names: Vec<_> = columns.keys.iter().map(|key| hash(&key.name)).collect();
        let senders: Vec<_> = columns.resources.iter().map(|bytes| xxh3_64(bytes)).collect();
        for &row in rows {
            let (name, sender) = (columns.key[row], columns.resource[row]);
            let at_us = columns.at_us[row];
            let place = (
                names[usize::from(name)],
                senders[usize::from(sender)],
                columns.trace[row],
                at_us / step_us,
            );
            let hits = newest.entry(place).or_default();
            hits.retain(|hit| hit.at_us >= at_us);
            if hits.first().is_none_or(|hit| hit.at_us == at_us) {
                hits.push(Hit { at_us, trace: [0; 16], source, row });
            }
        }
        newest.len() < hits_max
    })?;
    Ok(newest.into_values().flatten().collect())
}

/// Gives `each` the wanted rows of one block after another, the newest first, while it wants more and there is time.
/// Answers the time before which rows may be missing.
fn blocks(
    sources: &[Source],
    want: &Want<'_>,
    mut each: impl FnMut(usize, &Columns, &[usize]) -> bool,
) -> Result<Option<u64>, QueryError> {
    let (groups, began) = (GroupFilter::of(want), Instant::now());
    let mut wants_more = true;
    for (number, source) in sources.iter().enumerate() {
        if source.at_us_max() < want.at_us.start || !source.may_have(want, &groups) {
            continue;
        }
        if !wants_more || began.elapsed() > TIME_MAX {
            return Ok(Some(source.at_us_max()));
        }
        let Some(columns) = source.columns()? else { continue };
        let columns = columns.get();
        let keys: Vec<bool> = columns.keys.iter().map(|key| want.fits(key)).collect();
        let fits = |row: &usize| {
            keys[usize::from(columns.key[*row])]
                && want.at_us.contains(&columns.at_us[*row])
                && want.duration_us.contains(&columns.duration_us[*row])
        };
        wants_more = each(number, columns, &Vec::from_iter((0..columns.len()).filter(fits)));
    }
    Ok(None)
}
