//! Applies commands to the tree's keyspace.

mod import;
mod ops;
mod transaction;

use alloc::vec;
use alloc::vec::Vec;

use synod_base::{Revision, Time};

use self::ops::Client;
use self::transaction::Transaction;
use crate::keys::{self, TreeKey};
use crate::{
    ErrorCode, KeyWrite, KeyWrites, OpResult, PasswordHash, SessionEntry, SessionId, SessionRecord,
    TreeCommand, TreeStorage, TreeWrite, WriteError, WriteResult, Znode,
};

type Outcome = Result<Vec<OpResult>, WriteError>;

/// Applies a command. `now` is the time of its log entry.
pub fn execute(
    storage: &mut dyn TreeStorage,
    now: Time,
    command: &TreeCommand,
) -> Vec<WriteResult> {
    let mut executor = Executor { storage, now_ms: now.as_nanos() / 1_000_000 };
    match command {
        TreeCommand::DeleteExpired { path, mzxid } => {
            executor.delete_if_unchanged(path, *mzxid);
            Vec::new()
        }
        TreeCommand::Import { removed, nodes } => {
            vec![executor.transact(QuotaCheck::On, |txn| import::apply(txn, removed, nodes))]
        }
        TreeCommand::OpenSession { session, timeout_ms, password } => {
            let record = SessionRecord { timeout_ms: *timeout_ms, password: *password };
            vec![executor.open_session(*session, record)]
        }
        TreeCommand::RemoveSession { session } => {
            executor.remove_if_ended(*session);
            Vec::new()
        }
        TreeCommand::ResumeSession { session, password } => {
            vec![executor.resume_session(*session, *password)]
        }
        TreeCommand::Write { session, epoch, identities, writes } => {
            let client = Client { session: *session, identities };
            executor.write_all(&client, *epoch, writes)
        }
    }
}

/// Sessions and deletions ignore the quota, so that a client can free space in a full tree.
#[derive(Clone, Copy, PartialEq)]
enum QuotaCheck {
    Off,
    On,
}

struct Executor<'a> {
    storage: &'a mut dyn TreeStorage,
    now_ms: u64,
}

impl Executor<'_> {
    fn write_all(
        &mut self,
        client: &Client<'_>,
        epoch: Revision,
        writes: &[TreeWrite],
    ) -> Vec<WriteResult> {
        let mut session_error = match self.storage.session(&keys::session(client.session)) {
            Some(SessionEntry::Live { epoch: current, .. }) if current == epoch => None,
            Some(SessionEntry::Live { .. }) => Some(ErrorCode::SessionMoved),
            Some(SessionEntry::Ended) | None => Some(ErrorCode::SessionExpired),
        };
        let write = |write: &TreeWrite| match (session_error, write) {
            (Some(code), _) => self.result(Err(code.into())),
            (None, TreeWrite::CloseSession) => {
                session_error = Some(ErrorCode::SessionExpired);
                self.remove_session(client.session)
            }
            (None, TreeWrite::Ops(ops)) => {
                self.transact(QuotaCheck::On, |txn| ops::apply_all(txn, client, ops))
            }
        };
        writes.iter().map(write).collect()
    }

    fn open_session(&mut self, session: SessionId, record: SessionRecord) -> WriteResult {
        let key = keys::session(session);
        if !self.storage.has_lease(session) || self.storage.session(&key).is_some() {
            return self.result(Err(ErrorCode::SessionExpired.into()));
        }
        self.put_session(session, record)
    }

    fn resume_session(&mut self, session: SessionId, password: PasswordHash) -> WriteResult {
        match self.storage.session(&keys::session(session)) {
            Some(SessionEntry::Live { record, .. }) if record.password == password => {
                self.put_session(session, record)
            }
            _ => {
                // A client that learns of its session's end must not find its ephemeral nodes.
                self.remove_if_ended(session);
                self.result(Err(ErrorCode::SessionExpired.into()))
            }
        }
    }

    fn put_session(&mut self, session: SessionId, record: SessionRecord) -> WriteResult {
        self.transact(QuotaCheck::Off, |txn| {
            txn.create_built_in_nodes();
            txn.write(keys::session(session), KeyWrite::PutLeased(record.encode(), session));
            Ok(Vec::new())
        })
    }

    fn remove_if_ended(&mut self, session: SessionId) {
        if self.storage.session(&keys::session(session)) == Some(SessionEntry::Ended) {
            self.remove_session(session);
        }
    }

    fn remove_session(&mut self, session: SessionId) -> WriteResult {
        let ephemerals = self.storage.keys_with_prefix(&keys::ephemeral(session, ""));
        self.transact(QuotaCheck::Off, |txn| {
            for key in &ephemerals {
                if let Some(TreeKey::Ephemeral(_, path)) = TreeKey::parse(key) {
                    txn.remove_node(path);
                }
            }
            txn.write(keys::session(session), KeyWrite::Delete);
            Ok(Vec::new())
        })
    }

    fn delete_if_unchanged(&mut self, path: &str, mzxid: Revision) {
        let node = Znode::read(self.storage, path);
        if node.is_some_and(|node| node.record.mzxid == mzxid && node.may_expire()) {
            self.transact(QuotaCheck::Off, |txn| {
                txn.remove_node(path);
                Ok(Vec::new())
            });
        }
    }

    /// Commits the writes of `change` as one revision, unless it fails.
    fn transact(
        &mut self,
        quota: QuotaCheck,
        change: impl FnOnce(&mut Transaction<'_>) -> Outcome,
    ) -> WriteResult {
        let mut txn = Transaction::new(self.storage, self.storage.revision().next(), self.now_ms);
        let outcome = change(&mut txn);
        let writes = txn.into_writes();
        let outcome = outcome.and_then(|results| self.commit(quota, writes).map(|()| results));
        self.result(outcome)
    }

    fn commit(&mut self, quota: QuotaCheck, writes: KeyWrites) -> Result<(), WriteError> {
        if quota == QuotaCheck::On && !self.storage.has_capacity(&writes) {
            return Err(ErrorCode::QuotaExceeded.into());
        }
        self.storage.commit(writes);
        Ok(())
    }

    fn result(&self, outcome: Outcome) -> WriteResult {
        WriteResult { zxid: self.storage.revision(), outcome }
    }
}
