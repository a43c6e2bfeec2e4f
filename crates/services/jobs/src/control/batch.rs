//! Collects placement actions into one transaction.

use synod_controller::VersionedRecord;
use synod_placement::{Desired, Instance, Job, ReconcileAction};
use synod_store::{Compare, DeleteRange, KeyCheck, KeyRange, Op, Put, Revision, SYNOD};

use crate::DataBinding;
use crate::jobs::unchanged_condition;
use crate::keys::{self, CorruptValueError};
use crate::mirror::{MirroredApp, Versioned};
use crate::retained_directories::RetainedDirectories;

/// The smallest transaction that lets the control loop make progress: one action and its compares.
const MIN_OPS: usize = 8;

pub(super) struct ActionBatch {
    pub(super) compares: Vec<Compare>,
    pub(super) ops: Vec<Op>,
    max_ops: usize,
}

impl ActionBatch {
    pub(super) fn new(max_ops: usize) -> Self {
        Self { compares: Vec::new(), ops: Vec::new(), max_ops: max_ops.max(MIN_OPS) }
    }

    /// Makes the transaction conditional on the job's revision.
    pub(super) fn guard(&mut self, job: &Versioned<Job>) {
        let key = keys::job(&job.value.app, &job.value.spec.name);
        self.compares.push(unchanged_condition(key, job.revision));
    }

    /// Whether another action fits. Each adds up to two operations or compares, and one compare is
    /// reserved for the control loop's fencing token (its epoch).
    pub(super) fn has_capacity(&self) -> bool {
        self.ops.len().max(self.compares.len() + 1) + 3 <= self.max_ops
    }

    /// Leaves no capacity, because further decisions depend on this batch.
    pub(super) fn close(&mut self) {
        self.max_ops = 0;
    }

    /// Binds a slot to `node`, or checks that its binding is still the one of revision `bound_at`.
    pub(super) fn bind(&mut self, job: &Job, slot: u32, node: &str, bound_at: Option<Revision>) {
        let key = DataBinding::key(&job.app, &job.spec.name, slot);
        if let Some(revision) = bound_at {
            return self.compares.push(unchanged_condition(key, revision));
        }
        let range = KeyRange::key(key.clone());
        self.compares.push(Compare { keyspace: SYNOD, range, check: KeyCheck::Absent });
        self.ops.push(Op::Put(Put::new(
            SYNOD,
            key,
            DataBinding { node: node.to_owned() }.encode(),
        )));
    }

    pub(super) fn push(
        &mut self,
        app: &str,
        service: &str,
        state: &MirroredApp,
        action: ReconcileAction,
    ) -> Result<(), CorruptValueError> {
        match action {
            ReconcileAction::Create(instance) => {
                let range = KeyRange::key(keys::instance(app, &instance.id));
                let compare = Compare { keyspace: SYNOD, range, check: KeyCheck::Absent };
                self.compares.push(compare);
                self.write(&instance)
            }
            ReconcileAction::Hold { id, wait_reasons } => {
                self.edit(app, state, &id, |instance| instance.wait_reasons = wait_reasons)
            }
            ReconcileAction::Remove { id } => {
                self.guard_instance(app, state, &id);
                self.delete(KeyRange::key(keys::instance(app, &id)));
                self.delete(KeyRange::key(keys::status(app, &id)));
                Ok(())
            }
            ReconcileAction::RemoveJob => {
                self.delete(KeyRange::key(keys::job(app, service)));
                state.jobs.get(service).map_or(Ok(()), |job| self.retain_directories(&job.value))
            }
            ReconcileAction::SetStandby { id, on_standby } => {
                self.edit(app, state, &id, |instance| instance.on_standby = on_standby)
            }
            ReconcileAction::Run { id, node } => self.edit(app, state, &id, |instance| {
                instance.desired = Desired::Run;
                instance.node = Some(node);
                instance.wait_reasons.clear();
            }),
            ReconcileAction::Stop { id } => {
                self.edit(app, state, &id, |instance| instance.desired = Desired::Stop)
            }
        }
    }

    /// Saves the directory state of a deleted job for the next job of the same name.
    fn retain_directories(&mut self, job: &Job) -> Result<(), CorruptValueError> {
        let Some(data) = job.spec.data.clone() else { return Ok(()) };
        let key = keys::directories(&job.app, &job.spec.name);
        let retained = RetainedDirectories { data, directories: job.directories.clone() };
        let value = keys::encode(&key, &retained)?;
        self.ops.push(Op::Put(Put::new(SYNOD, key, value)));
        Ok(())
    }

    /// Deletes the remaining keys of an app whose jobs are gone.
    pub(super) fn remove_app(&mut self, app: &str, state: &MirroredApp) {
        if let Some(record) = &state.record {
            self.compares.push(unchanged_condition(keys::app(app), record.revision));
        }
        self.delete(KeyRange::key(keys::app(app)));
        self.delete(KeyRange::prefix(keys::statuses(app)));
        if !state.progress.is_empty() {
            self.delete(KeyRange::prefix(keys::rollout(app, "")));
        }
    }

    fn edit(
        &mut self,
        app: &str,
        state: &MirroredApp,
        id: &str,
        edit: impl FnOnce(&mut Instance),
    ) -> Result<(), CorruptValueError> {
        self.guard_instance(app, state, id);
        let Some(old) = state.instances.get(id) else { return Ok(()) };
        let mut instance = (*old.value).clone();
        edit(&mut instance);
        self.write(&instance)
    }

    fn guard_instance(&mut self, app: &str, state: &MirroredApp, id: &str) {
        if let Some(old) = state.instances.get(id) {
            self.compares.push(unchanged_condition(keys::instance(app, id), old.revision));
        }
    }

    fn write(&mut self, instance: &Instance) -> Result<(), CorruptValueError> {
        let key = keys::instance(&instance.app, &instance.id);
        let value = keys::encode(&key, instance)?;
        self.ops.push(Op::Put(Put::new(SYNOD, key, value)));
        Ok(())
    }

    fn delete(&mut self, range: KeyRange) {
        self.ops.push(Op::Delete(DeleteRange::new(SYNOD, range)));
    }
}
