//! Enforces the mesh's rules, and counts the calls between identities.
//!
//! The caller's data plane checks each call, and so does the target's if it is on another node.
//! `docs/internals/mesh.md` describes the paths of a call.

mod call;
mod pass;
mod proof;
mod table;

use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use synod_mesh::{Denial, EdgeLog, MeshEdge};
use synod_task::BoxFuture;
use tokio::sync::watch;

pub(crate) use self::call::GuardedCall;
pub(crate) use self::pass::{CALLER, MeshPass, REVOKED_MESSAGE, admit, header_value};
pub use self::proof::CallerKey;
pub(crate) use self::proof::PROOF;
pub(crate) use self::table::{MeshInstance, MeshTable, MeshedApp};

/// Completes when a changed rule no longer allows a call.
pub(crate) type Revocation = BoxFuture<'static, ()>;

#[derive(Default)]
pub(crate) struct MeshState {
    pub(crate) table: ArcSwap<MeshTable>,
    rules_changed: watch::Sender<()>,
    pub(crate) table_changed: watch::Sender<()>,
    edges: Mutex<EdgeLog>,
}

impl MeshState {
    pub(crate) fn set_table(&self, table: MeshTable) {
        let has_same_rules = self.table.load().has_same_rules(&table);
        self.table.store(Arc::new(table));
        self.table_changed.send_replace(());
        if !has_same_rules {
            self.rules_changed.send_replace(());
        }
    }

    /// Returns the denial that audit mode ignores, if any. The caller then records the call.
    ///
    /// # Errors
    /// Fails if the call is denied, and records that.
    pub(crate) fn admit(&self, call: &GuardedCall) -> Result<Option<Denial>, Denial> {
        match call.check(&self.table.load()) {
            Err(denial) if denial.is_enforced => {
                self.record(call, Some(&denial), false);
                Err(denial)
            }
            result => Ok(result.err()),
        }
    }

    pub(crate) fn record(&self, call: &GuardedCall, denial: Option<&Denial>, is_encrypted: bool) {
        let edge = call.to_edge(denial, is_encrypted, synod_sys::clock::now_ms());
        self.edges.lock().add(edge);
    }

    pub(crate) fn is_denied(&self, call: &GuardedCall) -> bool {
        call.check(&self.table.load()).is_err_and(|denial| denial.is_enforced)
    }

    /// Evaluates `condition` at once and after each change of the rules, until it holds.
    pub(crate) fn wait_for_rules(
        self: &Arc<Self>,
        condition: impl Fn(&Self) -> bool + Send + 'static,
    ) -> Revocation {
        let (mesh, mut changes) = (self.clone(), self.rules_changed.subscribe());
        Box::pin(async move { while !condition(&mesh) && changes.changed().await.is_ok() {} })
    }

    /// Returns and resets the counts.
    pub(crate) fn take_edges(&self) -> Vec<MeshEdge> {
        std::mem::take(&mut *self.edges.lock()).into_edges()
    }
}
