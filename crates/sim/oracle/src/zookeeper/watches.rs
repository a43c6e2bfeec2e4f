//! Checks that a connection gets exactly the events of its watches, in the order of their zxids, and
//! before any response that shows their changes.

use std::collections::BTreeSet;

use synod_base::Revision;
use synod_zookeeper::wire::{EventType, ReadKind, Request, SetWatches, WatchEvent};

use super::history::TreeHistory;

/// The watches of one connection. Errors continue a sentence that starts with the client's name.
#[derive(Debug, Default)]
pub(super) struct WatchModel {
    data: BTreeSet<String>,
    children: BTreeSet<String>,
    recursive: BTreeSet<String>,
    /// The revision up to which the watches have been triggered.
    zxid: Revision,
    /// The events that must still arrive, oldest first.
    due: Vec<WatchEvent>,
    /// The events without a zxid, which precede the response to `setWatches`.
    restored: Vec<WatchEvent>,
}

impl WatchModel {
    pub(super) fn on_event(
        &mut self,
        history: &TreeHistory,
        got: &WatchEvent,
    ) -> Result<(), String> {
        let Some(zxid) = got.zxid else {
            self.restored.push(got.clone());
            return Ok(());
        };
        self.advance(history, zxid);
        take(&mut self.due, got).ok_or_else(|| format!("got the spurious {}", describe(got)))?;
        match self.due.first().filter(|missed| missed.zxid < got.zxid) {
            Some(missed) => Err(format!("got {} before {}", describe(got), describe(missed))),
            None => Ok(()),
        }
    }

    pub(super) fn on_response(
        &mut self,
        history: &TreeHistory,
        request: &Request,
        zxid: Revision,
    ) -> Result<(), String> {
        self.advance(history, zxid);
        match request {
            Request::AddWatch { path, .. } => _ = self.recursive.insert(path.clone()),
            Request::Read(op) if op.watch => {
                let is_on_data = matches!(op.kind, ReadKind::Data | ReadKind::Exists);
                let paths = if is_on_data { &mut self.data } else { &mut self.children };
                if op.kind == ReadKind::Exists || history.at(zxid).nodes.contains_key(&*op.path) {
                    paths.insert(op.path.clone());
                }
            }
            Request::SetWatches(watches) => self.restore(history, watches, zxid),
            _ => {}
        }
        match (self.due.first(), self.restored.first()) {
            (Some(missed), _) => {
                Err(format!("got a response at {zxid} before {}", describe(missed)))
            }
            (_, Some(spurious)) => Err(format!("got the spurious {}", describe(spurious))),
            (None, None) => Ok(()),
        }
    }

    fn advance(&mut self, history: &TreeHistory, zxid: Revision) {
        for tree in history.between(self.zxid, zxid) {
            for (event, path) in &tree.changes {
                let is_on_node = *event != EventType::ChildrenChanged;
                let is_on_children = !is_on_node || *event == EventType::Deleted;
                let mut lineage = [&**path].into_iter().chain(synod_znode::path::ancestors(path));
                let triggers = [
                    is_on_node && self.data.remove(path),
                    is_on_children && self.children.remove(path),
                    is_on_node && lineage.any(|path| self.recursive.contains(path)),
                ];
                if triggers.contains(&true) {
                    let (event, path) = (*event, path.clone());
                    self.due.push(WatchEvent { event, path, zxid: Some(tree.zxid) });
                }
            }
        }
        self.zxid = zxid;
    }

    /// As in ZooKeeper, recursive watches miss the changes between connections, and so does a watch
    /// on a missing node that is created and deleted again.
    fn restore(&mut self, history: &TreeHistory, watches: &SetWatches, zxid: Revision) {
        use EventType::{ChildrenChanged, Created, DataChanged, Deleted};

        self.recursive.extend(watches.recursive.iter().cloned());
        let missed = history.between(watches.relative_zxid, zxid);
        let kinds = [
            (&watches.data, DataChanged),
            (&watches.exist, Created),
            (&watches.children, ChildrenChanged),
        ];
        for (paths, kind) in kinds {
            for path in paths {
                let mut changes = missed.iter().flat_map(|tree| &tree.changes);
                let has_changed = changes.any(|(event, changed)| {
                    changed == path && (*event == kind || *event == Deleted)
                });
                let event = match (history.at(zxid).nodes.contains_key(&**path), kind) {
                    (false, Created) => None,
                    (false, _) => Some(Deleted),
                    (true, _) => has_changed.then_some(kind),
                };
                if let Some(event) = event {
                    let event = WatchEvent { event, path: path.clone(), zxid: None };
                    if take(&mut self.restored, &event).is_none() {
                        self.due.push(event);
                    }
                } else if kind == ChildrenChanged {
                    self.children.insert(path.clone());
                } else {
                    self.data.insert(path.clone());
                }
            }
        }
    }
}

fn take(events: &mut Vec<WatchEvent>, event: &WatchEvent) -> Option<WatchEvent> {
    events.iter().position(|other| other == event).map(|index| events.remove(index))
}

fn describe(WatchEvent { event, path, zxid }: &WatchEvent) -> String {
    let origin = zxid.map_or("between connections".into(), |zxid| format!("at {zxid}"));
    format!("event {event:?} of {path} {origin}")
}
