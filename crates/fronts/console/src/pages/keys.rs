//! The keys of a keyspace, and the values that one has had.

use askama::Template;
use synod_keyspace::Error as Refused;
use synod_store::{Consistency, Error, KeyRange, KeyspaceId, RangeRequest, Revision, SYNOD};

use crate::console::Console;
use crate::figure::{Count, Figure};
use crate::frame::{Frame, Page, render};
use crate::link::Link;
use crate::mask;
use crate::trouble::Trouble;

const LISTED: usize = 100;
const HISTORY_MAX: usize = 10;

#[derive(Template)]
#[template(path = "keys.html")]
struct Keys {
    frame: Frame,
    /// The apps that have a keyspace.
    spaces: Vec<String>,
    count: Count,
    /// Each with the revision that wrote it.
    keys: Vec<(String, Count)>,
    more: Option<Link>,
    history: Vec<Version>,
    /// Why the history ends where it does.
    end: &'static str,
}

struct Version {
    revision: Count,
    version: u64,
    size: Figure,
    lease: Option<String>,
    /// The lines of its value, and whether each is new in it.
    lines: Vec<(bool, String)>,
}

pub(super) async fn show(console: Console, frame: Frame) -> Page {
    if frame.store_away.is_some() {
        frame.needs_app()?;
    }
    let opened = console.parts.subscriptions.keyspaces().opened();
    let missing = |app| Trouble::not_found(format!("`{app}` has no keyspace."));
    let keyspace = frame
        .get("space")
        .map_or(Ok(SYNOD), |app| opened.get(app).copied().ok_or_else(|| missing(app)))?;
    let mut range = frame
        .get("prefix")
        .map_or_else(KeyRange::all, |prefix| KeyRange::prefix(prefix.to_owned()));
    if let (Some(after), KeyRange::From(first) | KeyRange::Span(first, _)) =
        (frame.get("after"), &mut range)
    {
        *first = format!("{after}\0").into();
    }
    let request =
        RangeRequest { limit: Some(LISTED), keys_only: true, ..RangeRequest::new(keyspace, range) };
    let found = console.parts.store.range(request, Consistency::Serializable).await?;
    let keys: Vec<_> =
        found.kvs.iter().map(|kv| (kv.key.to_text_lossy(), Count(kv.mod_revision.get()))).collect();
    let more = keys.last().filter(|_| found.more).map(|(last, _)| frame.here().with("after", last));
    let (history, end) = match frame.get("key") {
        Some(key) => history(&console, keyspace, key).await?,
        None => (Vec::new(), ""),
    };
    let spaces = opened.into_keys().collect();
    render(&Keys { frame, spaces, count: Count(found.count as u64), keys, more, history, end })
}

/// The versions of a key, the newest first.
async fn history(
    console: &Console,
    keyspace: KeyspaceId,
    key: &str,
) -> Result<(Vec<Version>, &'static str), Trouble> {
    let (mut versions, mut revision) = (Vec::<Version>::new(), None);
    let end = loop {
        let request =
            RangeRequest { revision, ..RangeRequest::new(keyspace, KeyRange::key(key.to_owned())) };
        let kv = match console.parts.store.range(request, Consistency::Serializable).await {
            Err(Error::Rejected(Refused::Compacted { .. })) => {
                break "Earlier values are kept no longer.";
            }
            found => found?.kvs.pop(),
        };
        let Some(kv) = kv else { break "There is no such key now." };
        let value = mask::shown(&kv.value);
        if let Some(later) = versions.last_mut() {
            let before: std::collections::HashSet<_> = value.lines().collect();
            later.lines.iter_mut().for_each(|(is_new, line)| *is_new = !before.contains(&**line));
        }
        if versions.len() == HISTORY_MAX {
            break "Earlier values are not shown.";
        }
        versions.push(Version {
            revision: Count(kv.mod_revision.get()),
            version: kv.version,
            size: Figure::bytes(kv.value.len() as u64),
            lease: kv.lease.map(|lease| lease.to_string()),
            lines: value.lines().map(|line| (false, line.to_owned())).collect(),
        });
        if kv.version <= 1 {
            break "";
        }
        revision = Some(Revision::new(kv.mod_revision.get() - 1));
    };
    Ok((versions, end))
}
