//! Turns a change into a transaction that succeeds only if the records it read are unchanged.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use synod_controller::FIRST_FORMAT;
use synod_store::{
    Compare, CompareOp, DeleteRange, KeyCheck, KeyRange, KeyspaceId, Op, Put, Revision, Txn,
};

use crate::change::check_count;
use crate::index::{Topic, TopicKind};
use crate::{
    CatalogChange, CatalogCheck, CatalogError, CatalogNode, CatalogRegistration, CatalogService,
    CatalogView, NodeUpdate, Stored, keys,
};

/// A change that needs more tombstones raises the floor instead.
const TOMBSTONES_PER_CHANGE_MAX: usize = 100;

/// Plans `change`. The transaction has no operations if nothing would change.
pub(crate) fn plan(
    view: &CatalogView,
    keyspace: KeyspaceId,
    node: &str,
    change: &CatalogChange,
) -> Result<Txn, CatalogError> {
    let mut planner =
        Planner { view, keyspace, node, txn: Txn::default(), tombstones: BTreeSet::new() };
    match change {
        CatalogChange::Register(registration) => planner.register(registration)?,
        CatalogChange::UpdateCheck { id, status, output } => {
            let old = view.check(node, id).ok_or_else(|| CatalogError::UnknownCheck(id.clone()))?;
            let new = CatalogCheck { status: *status, output: output.clone(), ..old.value.clone() };
            planner.set_check(id, Some(&new));
        }
        CatalogChange::DeregisterCheck { id } => planner.set_check(id, None),
        CatalogChange::DeregisterService { id } => {
            planner.set_service(id, None);
            for check in planner.read_checks(id) {
                planner.set_check(&check.id, None);
            }
            if view.instance(node, id).is_some() {
                planner.delete(KeyRange::key(keys::guard(node, id)));
            }
        }
        CatalogChange::DeregisterNode => planner.deregister_node()?,
    }
    Ok(planner.finish())
}

/// Returns the condition that no key in `range` was written after `revision`.
pub(crate) fn not_written_after(keyspace: KeyspaceId, range: KeyRange, revision: u64) -> Compare {
    Compare {
        keyspace,
        range,
        check: KeyCheck::ModRevision(CompareOp::Less, Revision::new(revision + 1)),
    }
}

/// Returns the condition that `key` was last written at `revision`, or is absent if that is zero.
pub(crate) fn written_at(keyspace: KeyspaceId, key: &str, revision: u64) -> Compare {
    let check = KeyCheck::ModRevision(CompareOp::Equal, Revision::new(revision));
    Compare { keyspace, range: KeyRange::key(key), check }
}

/// Writes a key of which only the revision matters.
pub(crate) fn touch(keyspace: KeyspaceId, key: &str) -> Op {
    Op::Put(Put::new(keyspace, key, ""))
}

struct Planner<'a> {
    view: &'a CatalogView,
    keyspace: KeyspaceId,
    node: &'a str,
    txn: Txn,
    tombstones: BTreeSet<Topic>,
}

impl<'a> Planner<'a> {
    fn register(&mut self, registration: &CatalogRegistration) -> Result<(), CatalogError> {
        self.update_node(&registration.node)?;
        // The new state of each affected check, or `None` to remove it.
        let mut checks = BTreeMap::new();
        if let Some(service) = &registration.service {
            self.set_service(&service.id, Some(service));
            for old in self.read_checks(&service.id) {
                checks.insert(&old.id, (!registration.replace_checks).then(|| old.value.clone()));
            }
        }
        let mut extended_services = BTreeSet::new();
        for check in &registration.checks {
            let old = self.view.check(self.node, &check.id);
            let mut new = check.clone();
            if let Some(old) = old.filter(|_| registration.keep_status) {
                (new.status, new.output) = (old.status, old.output.clone());
            }
            if old.is_none_or(|old| old.service_id != new.service_id)
                && self.service(&new.service_id).is_some()
            {
                extended_services.insert(&check.service_id);
            }
            checks.insert(&check.id, Some(new));
        }
        for id in extended_services {
            let unaffected = self.read_checks(id).filter(|old| !checks.contains_key(&old.id));
            let affected = checks.values().flatten().filter(|new| new.service_id == *id);
            check_count(unaffected.count() + affected.count())?;
            self.txn.then.push(touch(self.keyspace, &keys::guard(self.node, id)));
        }
        for (id, mut check) in checks {
            if let Some(check) = &mut check {
                self.copy_service_fields(check, registration.service.as_ref())?;
            }
            self.set_check(id, check.as_ref());
        }
        Ok(())
    }

    fn update_node(&mut self, update: &NodeUpdate) -> Result<(), CatalogError> {
        let (key, old) = (keys::node(self.node), self.view.node(self.node));
        match (update, old) {
            (NodeUpdate::Keep, None) => return Err(CatalogError::UnknownNode(self.node.into())),
            (NodeUpdate::Keep | NodeUpdate::CreateIfMissing(_), Some(_)) => self.compare(&key, old),
            (NodeUpdate::CreateIfMissing(new) | NodeUpdate::Set(new), _) => {
                // The name keeps its first spelling, because results that list only checks show it.
                let name = old.map_or(self.node, |old| &old.name).into();
                self.set(&key, old, Some(&CatalogNode { name, ..new.clone() }), |_| []);
            }
        }
        Ok(())
    }

    fn copy_service_fields(
        &mut self,
        check: &mut CatalogCheck,
        registered: Option<&CatalogService>,
    ) -> Result<(), CatalogError> {
        let id = &check.service_id;
        let service = match registered {
            _ if id.is_empty() => &CatalogService::default(),
            Some(service) if service.id == *id => service,
            _ => {
                let stored = self.service(id);
                self.compare(&keys::service(self.node, id), stored);
                &stored.ok_or_else(|| CatalogError::UnknownService(id.clone()))?.value
            }
        };
        (check.service_name, check.service_tags) = (service.name.clone(), service.tags.clone());
        Ok(())
    }

    fn deregister_node(&mut self) -> Result<(), CatalogError> {
        let (view, node) = (self.view, self.node);
        self.set(&keys::node(node), view.node(node), None, |_| [Topic::new(TopicKind::Node, node)]);
        if view.node(node).is_none() {
            return Ok(());
        }
        for instance in view.node_instances(node) {
            if instance.service.managed.is_some() {
                return Err(CatalogError::ReadOnly(instance.service.id.clone()));
            }
            self.tombstones.extend(Topic::of_service(node, instance.service));
        }
        self.tombstones
            .extend(view.node_checks(node).flat_map(|check| Topic::of_check(node, check)));
        for key in [keys::service, keys::check, keys::guard] {
            let range = KeyRange::prefix(key(node, ""));
            self.txn.compares.push(not_written_after(self.keyspace, range.clone(), view.revision));
            self.delete(range);
        }
        self.delete(KeyRange::prefix(keys::check_definition(node, "")));
        Ok(())
    }

    fn service(&self, id: &str) -> Option<&'a Stored<CatalogService>> {
        self.view.instance(self.node, id).map(|instance| instance.service)
    }

    /// Returns a service's checks, and requires that it has gained none.
    fn read_checks(
        &mut self,
        id: &str,
    ) -> impl Iterator<Item = &'a Stored<CatalogCheck>> + use<'a> {
        let guard = KeyRange::key(keys::guard(self.node, id));
        self.txn.compares.push(not_written_after(self.keyspace, guard, self.view.revision));
        self.view.service_checks(self.node, id)
    }

    fn set_service(&mut self, id: &str, new: Option<&CatalogService>) {
        let node = self.node;
        self.set(&keys::service(node, id), self.service(id), new, |it| Topic::of_service(node, it));
    }

    fn set_check(&mut self, id: &str, new: Option<&CatalogCheck>) {
        let (node, old) = (self.node, self.view.check(self.node, id));
        self.set(&keys::check(node, id), old, new, |it| Topic::of_check(node, it));
        if old.is_some() && new.is_none() {
            self.delete(KeyRange::key(keys::check_definition(node, id)));
        }
    }

    /// Replaces or deletes a record, with a tombstone for each topic that it leaves.
    fn set<T: PartialEq + Serialize, const N: usize>(
        &mut self,
        key: &str,
        old: Option<&Stored<T>>,
        new: Option<&T>,
        topics: impl Fn(&T) -> [Topic; N],
    ) {
        self.compare(key, old);
        let old = old.map(|old| &old.value);
        if old == new {
            return;
        }
        let kept: Vec<_> = new.into_iter().flat_map(&topics).collect();
        self.tombstones.extend(old.into_iter().flat_map(&topics).filter(|it| !kept.contains(it)));
        let Some(new) = new else { return self.delete(KeyRange::key(key)) };
        let value = synod_controller::encode(FIRST_FORMAT, new).expect("records have string keys");
        self.txn.then.push(Op::Put(Put::new(self.keyspace, key, value)));
    }

    fn compare<T>(&mut self, key: &str, read: Option<&Stored<T>>) {
        self.txn.compares.push(written_at(
            self.keyspace,
            key,
            read.map_or(0, |it| it.modify_index),
        ));
    }

    fn delete(&mut self, range: KeyRange) {
        self.txn.then.push(Op::Delete(DeleteRange::new(self.keyspace, range)));
    }

    fn finish(self) -> Txn {
        let Self { mut txn, keyspace, tombstones, .. } = self;
        if tombstones.len() > TOMBSTONES_PER_CHANGE_MAX {
            txn.then.push(touch(keyspace, keys::FLOOR));
        } else {
            txn.then.extend(tombstones.iter().map(|topic| touch(keyspace, &topic.tombstone_key())));
        }
        if !txn.then.is_empty() {
            txn.then.push(touch(keyspace, keys::HEAD));
        }
        txn
    }
}
