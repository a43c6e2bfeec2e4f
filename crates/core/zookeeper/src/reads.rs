//! The requests that a member serves from its mirror.

use synod_znode::keys::{self, TreeKey};
use synod_znode::{ChildrenRecord, ErrorCode, Identity, Permissions, SessionId, Znode};

use crate::ConnectionId;
use crate::mirror::Mirror;
use crate::watches::WatchTable;
use crate::wire::{
    EventType, JuteWriter, ReadKind, ReadOp, SetWatches, WatchEvent, WatchKinds, opcode,
};

/// Limits a `multiRead`, whose request could name the largest node many times.
const MULTI_READ_BYTES_MAX: usize = 64 << 20;

/// Serves one connection's reads. A method writes the response's body, unless it fails.
pub(crate) struct ReadHandler<'a> {
    pub(crate) mirror: &'a Mirror,
    pub(crate) watches: &'a mut WatchTable,
    pub(crate) connection: ConnectionId,
    pub(crate) session: SessionId,
    pub(crate) identities: &'a [Identity],
}

impl<'a> ReadHandler<'a> {
    fn open(&self, path: &str, needed: Permissions) -> Result<Znode<'a>, ErrorCode> {
        let node = Znode::read(self.mirror, path).ok_or(ErrorCode::NoNode)?;
        node.record.acl.check(needed, self.identities)?;
        Ok(node)
    }

    pub(crate) fn read(&mut self, op: &ReadOp, out: &mut JuteWriter<'_>) -> Result<(), ErrorCode> {
        if op.kind == ReadKind::Exists && op.path.contains('\0') {
            return Err(ErrorCode::BadArguments);
        }
        let node = self.open(&op.path, Permissions::READ);
        let watched = match (op.kind, &node) {
            (ReadKind::Children | ReadKind::ChildrenWithStat, Ok(_)) => Some(WatchKinds::CHILDREN),
            (_, Ok(_)) | (ReadKind::Exists, Err(ErrorCode::NoNode)) => Some(WatchKinds::DATA),
            _ => None,
        };
        if let Some(kinds) = watched.filter(|_| op.watch) {
            self.watches.add(self.connection, &op.path, kinds);
        }
        self.write_node(op, &node?, out);
        Ok(())
    }

    fn write_node(&self, op: &ReadOp, node: &Znode<'_>, out: &mut JuteWriter<'_>) {
        match op.kind {
            ReadKind::Children | ReadKind::ChildrenWithStat => {
                let prefix = keys::child_nodes(&op.path);
                let names = self.mirror.with_prefix(&prefix).map(|kv| &kv.key[prefix.len()..]);
                out.list(names, JuteWriter::string);
            }
            ReadKind::Data => _ = out.buffer(node.record.data),
            ReadKind::Exists => {}
        }
        if op.kind != ReadKind::Children {
            out.stat(&node.stat());
        }
    }

    /// Each read succeeds or fails alone, and sets no watch.
    pub(crate) fn multi_read(
        &self,
        ops: &[ReadOp],
        out: &mut JuteWriter<'_>,
    ) -> Result<(), ErrorCode> {
        for op in ops {
            match self.open(&op.path, Permissions::READ) {
                Ok(node) => self.write_node(op, &node, out.multi_header(op.kind as i32, 0)),
                Err(code) => _ = out.multi_header(opcode::ERROR, code as i32).int(code as i32),
            }
            if out.len() > MULTI_READ_BYTES_MAX {
                return Err(ErrorCode::Marshalling);
            }
        }
        out.multi_end();
        Ok(())
    }

    pub(crate) fn acl(&self, path: &str, out: &mut JuteWriter<'_>) -> Result<(), ErrorCode> {
        let node = self.open(path, Permissions(Permissions::READ.0 | Permissions::ADMIN.0))?;
        let mut acl = node.record.acl.entries();
        if node.record.acl.check(Permissions::ADMIN, self.identities).is_err() {
            // A digest would let a reader guess the password offline.
            for entry in acl.iter_mut().filter(|entry| entry.identity.scheme == "digest") {
                entry.identity.id = format!("{}:x", user_name(&entry.identity));
            }
        }
        out.acl(&acl).stat(&node.stat());
        Ok(())
    }

    pub(crate) fn descendant_count(
        &self,
        path: &str,
        out: &mut JuteWriter<'_>,
    ) -> Result<(), ErrorCode> {
        let children = self.open(path, Permissions::READ)?.children;
        let prefix = keys::descendants_children(path);
        let deeper =
            self.mirror.with_prefix(&prefix).filter_map(|kv| ChildrenRecord::decode(&kv.value));
        out.int(deeper.fold(children.count, |total, children| total.wrapping_add(children.count)));
        Ok(())
    }

    pub(crate) fn ephemerals(&self, prefix: &str, out: &mut JuteWriter<'_>) {
        let is_all = matches!(prefix.trim(), "" | "/");
        let prefix = keys::ephemeral(self.session, if is_all { "" } else { prefix });
        let paths =
            self.mirror.with_prefix(&prefix).filter_map(|kv| match TreeKey::parse(&kv.key) {
                Some(TreeKey::Ephemeral(_, path)) => Some(path),
                _ => None,
            });
        out.list(paths, JuteWriter::string);
    }

    pub(crate) fn who_am_i(&self, out: &mut JuteWriter<'_>) {
        out.list(self.identities, |out, identity| {
            out.string(&identity.scheme).string(user_name(identity))
        });
    }

    pub(crate) fn check_watches(&self, path: &str, kinds: WatchKinds) -> Result<(), ErrorCode> {
        let exists = self.watches.kinds(self.connection, path).intersects(kinds);
        if exists { Ok(()) } else { Err(ErrorCode::NoWatcher) }
    }

    pub(crate) fn remove_watches(
        &mut self,
        path: &str,
        kinds: WatchKinds,
    ) -> Result<(), ErrorCode> {
        self.check_watches(path, kinds)?;
        self.watches.remove(self.connection, path, kinds);
        Ok(())
    }

    pub(crate) fn add_watch(&mut self, path: &str, is_recursive: bool, out: &mut JuteWriter<'_>) {
        let kinds = if is_recursive { WatchKinds::RECURSIVE } else { WatchKinds::PERSISTENT };
        self.watches.add(self.connection, path, kinds);
        // The body repeats the error code.
        out.int(0);
    }

    /// Restores watches, and returns the events that the one-shot watches have missed.
    pub(crate) fn set_watches(&mut self, watches: &SetWatches) -> Vec<WatchEvent> {
        let (since, mut missed) = (watches.relative_zxid, Vec::new());
        let mut restore = |paths: &[String], kinds, change: &dyn Fn(Option<Znode<'_>>) -> _| {
            for path in paths {
                let node = Znode::read(self.mirror, path);
                let may_read = |node: Znode<'_>| {
                    node.record.acl.check(Permissions::READ, self.identities).is_ok()
                };
                match change(node) {
                    None => self.watches.add(self.connection, path, kinds),
                    Some(event) if node.is_none_or(may_read) => {
                        missed.push(WatchEvent { event, path: path.clone(), zxid: None });
                    }
                    Some(_) => {}
                }
            }
        };
        restore(&watches.data, WatchKinds::DATA, &|node| match node {
            Some(node) => (node.record.mzxid > since).then_some(EventType::DataChanged),
            None => Some(EventType::Deleted),
        });
        restore(&watches.exist, WatchKinds::DATA, &|node| node.map(|_| EventType::Created));
        restore(&watches.children, WatchKinds::CHILDREN, &|node| match node {
            Some(node) => (node.children.pzxid > since).then_some(EventType::ChildrenChanged),
            None => Some(EventType::Deleted),
        });
        restore(&watches.persistent, WatchKinds::PERSISTENT, &|_| None);
        restore(&watches.recursive, WatchKinds::RECURSIVE, &|_| None);
        missed
    }
}

fn user_name(identity: &Identity) -> &str {
    match (&*identity.scheme, identity.id.split_once(':')) {
        ("digest", Some((user, _))) => user,
        _ => &identity.id,
    }
}
