//! ZooKeeper's lock recipe. Each contender creates an ephemeral sequential node, and watches the
//! node before its own. The first node holds the lock.

use synod_base::Bytes;
use synod_record::{NodeId, ZnodeRead};
use synod_znode::{ANY_VERSION, ZnodeOp, path};
use synod_zookeeper::wire::{Request, Response, WatchEvent};

use super::requests;

const LOCK: &str = "/lock";

#[derive(Debug, Default)]
pub(super) struct LockRecipe {
    pub(super) is_held: bool,
    is_wanted: bool,
    /// Whether the contenders must be listed again.
    pub(super) is_stale: bool,
}

impl LockRecipe {
    pub(super) fn set_wanted(&mut self, is_wanted: bool) {
        *self = Self { is_held: self.is_held && is_wanted, is_wanted, is_stale: true };
    }

    /// Returns the request that starts the next round, if one is needed.
    pub(super) fn start_round(&mut self) -> Option<Request> {
        let is_stale = std::mem::take(&mut self.is_stale);
        is_stale.then(|| requests::read(LOCK.into(), ZnodeRead::Children, false))
    }

    pub(super) fn on_event(&mut self, event: &WatchEvent) {
        self.is_stale |= event.path.starts_with(LOCK);
    }

    /// Takes the response to the recipe's request, and returns its next request.
    pub(super) fn on_response(
        &mut self,
        client: NodeId,
        request: &Request,
        response: Response,
        stamp: &Bytes,
    ) -> Option<Request> {
        let mut names = match (request, response) {
            (_, Response::Children(names, _)) => names,
            (Request::Read(op), _) if op.path == LOCK => {
                return self.is_wanted.then(|| requests::create(LOCK.into(), false, stamp));
            }
            // The predecessor exists, and is watched.
            (Request::Read(_), Response::Data(..)) => return None,
            _ => {
                self.is_stale = true;
                return None;
            }
        };
        names.sort_by(|left, right| left.rsplit('-').next().cmp(&right.rsplit('-').next()));
        // The name identifies the client's node even if the response to its creation was lost.
        let prefix = format!("{client}-");
        let node = |index: usize| path::join(LOCK, &names[index]);
        match (self.is_wanted, names.iter().position(|name| name.starts_with(&prefix))) {
            (false, None) => None,
            (false, Some(own)) => {
                let delete = ZnodeOp::Delete { path: node(own), version: ANY_VERSION };
                Some(Request::Write(delete.into()))
            }
            (true, None) => Some(requests::create(path::join(LOCK, &prefix), true, stamp)),
            (true, Some(0)) => {
                self.is_held = true;
                None
            }
            (true, Some(own)) => Some(requests::read(node(own - 1), ZnodeRead::Data, true)),
        }
    }
}
