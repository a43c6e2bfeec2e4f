//! The keys page, which lists a keyspace and shows the history of one key.

use askama::Template;
use synod_keyspace::Error as KeyspaceError;
use synod_store::{Consistency, Error, KeyRange, KeyspaceId, RangeRequest, Revision, SYNOD};

use crate::console::Console;
use crate::display::{Count, Quantity};
use crate::error::PageError;
use crate::frame::{PageFrame, PageResult, render};
use crate::link::PageUrl;
use crate::mask;
use crate::znode_tree::ZnodeTree;

const PAGE_SIZE: usize = 100;
const HISTORY_MAX: usize = 10;

#[derive(Template)]
#[template(path = "keys.html")]
struct KeysPage {
    frame: PageFrame,
    has_tree: bool,
    /// The apps that have a keyspace.
    spaces: Vec<String>,
    count: Count,
    /// Each key with its modification revision.
    keys: Vec<(String, Count)>,
    more: Option<PageUrl>,
    history: Vec<KeyVersion>,
    /// Explains why the history ends.
    history_note: &'static str,
}

struct KeyVersion {
    revision: Count,
    version: u64,
    size: Quantity,
    lease: Option<String>,
    /// The value's lines, each with whether it is new in this version.
    lines: Vec<(bool, String)>,
}

pub(super) async fn show(console: Console, frame: PageFrame) -> PageResult {
    if frame.store_error.is_some() {
        frame.require_running_app()?;
    }
    let opened = console.deps.subscriptions.keyspaces().opened();
    let missing = |app| PageError::not_found(format!("`{app}` has no keyspace."));
    let keyspace = frame
        .param("space")
        .map_or(Ok(SYNOD), |app| opened.get(app).copied().ok_or_else(|| missing(app)))?;
    let mut range = frame
        .param("prefix")
        .map_or_else(KeyRange::all, |prefix| KeyRange::prefix(prefix.to_owned()));
    if let (Some(after), KeyRange::From(first) | KeyRange::Span(first, _)) =
        (frame.param("after"), &mut range)
    {
        *first = format!("{after}\0").into();
    }
    let request = RangeRequest {
        limit: Some(PAGE_SIZE),
        keys_only: true,
        ..RangeRequest::new(keyspace, range)
    };
    let found = console.deps.store.range(request, Consistency::Serializable).await?;
    let keys: Vec<_> =
        found.kvs.iter().map(|kv| (kv.key.to_text_lossy(), Count(kv.mod_revision.get()))).collect();
    let more = keys.last().filter(|_| found.more).map(|(last, _)| frame.url().with("after", last));
    let (history, history_note) = match frame.param("key") {
        Some(key) => history(&console, keyspace, key).await?,
        None => (Vec::new(), ""),
    };
    let spaces = opened.into_keys().collect();
    let has_tree = ZnodeTree::find(&console).await.is_some();
    render(&KeysPage {
        frame,
        has_tree,
        spaces,
        count: Count(found.count as u64),
        keys,
        more,
        history,
        history_note,
    })
}

/// Returns a key's versions, newest first, and a note on why the history ends.
async fn history(
    console: &Console,
    keyspace: KeyspaceId,
    key: &str,
) -> Result<(Vec<KeyVersion>, &'static str), PageError> {
    let (mut versions, mut revision) = (Vec::<KeyVersion>::new(), None);
    let history_note = loop {
        let request =
            RangeRequest { revision, ..RangeRequest::new(keyspace, KeyRange::key(key.to_owned())) };
        let kv = match console.deps.store.range(request, Consistency::Serializable).await {
            Err(Error::Rejected(KeyspaceError::Compacted { .. })) => {
                break "Earlier values were compacted.";
            }
            found => found?.kvs.pop(),
        };
        let Some(kv) = kv else { break "Key not found." };
        let value = mask::pretty(&kv.value);
        if let Some(later) = versions.last_mut() {
            let before: std::collections::HashSet<_> = value.lines().collect();
            later.lines.iter_mut().for_each(|(is_new, line)| *is_new = !before.contains(&**line));
        }
        if versions.len() == HISTORY_MAX {
            break "Earlier values are not shown.";
        }
        versions.push(KeyVersion {
            revision: Count(kv.mod_revision.get()),
            version: kv.version,
            size: Quantity::bytes(kv.value.len() as u64),
            lease: kv.lease.map(|lease| lease.to_string()),
            lines: value.lines().map(|line| (false, line.to_owned())).collect(),
        });
        if kv.version <= 1 {
            break "";
        }
        revision = Some(Revision::new(kv.mod_revision.get() - 1));
    };
    Ok((versions, history_note))
}
