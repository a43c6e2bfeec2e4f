//! Decides which identities a node may have.

use std::collections::{BTreeMap, BTreeSet};

use synod_controller::RangeUpdate;
use synod_jobs::AppRecord;
use synod_jobs::keys::{self, ObjectKey};
use synod_mesh::{IdentityKind, MeshIdentity};
use synod_nodes::NodeRole;
use synod_placement::Instance;
use synod_store::KeyValue;

/// The meshed apps, and the instances of one node. A node follows them with watches, and a server
/// reads them for each request.
pub struct NodeAssignments {
    node: String,
    role: NodeRole,
    /// The identities of each meshed app that do not depend on instances.
    apps: BTreeMap<String, Vec<MeshIdentity>>,
    /// The service of each of the node's instances, by app and id.
    instances: BTreeMap<(String, String), String>,
}

impl NodeAssignments {
    #[must_use]
    pub fn new(node: &str, role: NodeRole) -> Self {
        Self { node: node.to_owned(), role, apps: BTreeMap::new(), instances: BTreeMap::new() }
    }

    /// Applies the apps in `update`, and ignores its other keys.
    pub fn update_apps(&mut self, update: &RangeUpdate) {
        if update.is_snapshot() {
            self.apps.clear();
        }
        for (_, kv) in update.changes() {
            let Some(ObjectKey::App { app: name }) = ObjectKey::parse(&kv.key) else { continue };
            match meshed_app(kv) {
                Some(it) => self.apps.insert(name.to_owned(), app_identities(&it, self.role)),
                None => self.apps.remove(name),
            };
        }
    }

    /// Applies the instances in `update`, and ignores its other keys.
    pub fn update_instances(&mut self, update: &RangeUpdate) {
        if update.is_snapshot() {
            self.instances.clear();
        }
        for (_, kv) in update.changes() {
            let Some(ObjectKey::Instance { app, id }) = ObjectKey::parse(&kv.key) else { continue };
            let key = (app.to_owned(), id.to_owned());
            // A deleted record has no value to decode.
            match keys::decode(kv) {
                Ok(Instance { node: Some(node), service, .. }) if node == self.node => {
                    self.instances.insert(key, service)
                }
                _ => self.instances.remove(&key),
            };
        }
    }

    #[must_use]
    pub fn has_meshed_apps(&self) -> bool {
        !self.apps.is_empty()
    }

    /// Returns the identities that the node may have. An instance counts in every state, because it
    /// still makes and receives calls while it stops.
    #[must_use]
    pub fn identities(&self) -> BTreeSet<MeshIdentity> {
        let meshed = self.instances.iter().filter(|((app, _), _)| self.apps.contains_key(app));
        let services = meshed.map(|((app, _), service)| MeshIdentity::service(app, service));
        self.apps.values().flatten().cloned().chain(services).collect()
    }
}

/// Returns the app in `kv` if it is meshed. Most other apps are not decoded.
#[must_use]
pub fn meshed_app(kv: &KeyValue) -> Option<AppRecord> {
    str::from_utf8(&kv.value).ok().filter(|json| json.contains(r#""mesh":"#))?;
    keys::decode(kv).ok().filter(|record: &AppRecord| record.app.mesh.is_some())
}

/// Every node serves routes, and only servers run sagas and deliver events. A route with `for`
/// passes on its caller's identity. A removed saga may have unfinished runs.
fn app_identities(record: &AppRecord, role: NodeRole) -> Vec<MeshIdentity> {
    let app = &record.app;
    let routes = app.routes.iter().filter(|(_, route)| route.attached_to.is_none());
    let mut names: Vec<_> = routes.map(|(name, _)| (IdentityKind::Route, &**name)).collect();
    if role == NodeRole::Server {
        names.extend(app.sagas.keys().map(|name| (IdentityKind::Saga, &**name)));
        names.extend(app.subscriptions.keys().map(|name| (IdentityKind::Subscription, &**name)));
        let retired = record.retired_rules.iter();
        let callers = retired.filter_map(|it| IdentityKind::split(&it.rule.caller));
        names.extend(callers.filter(|(kind, _)| *kind == IdentityKind::Saga));
    }
    names.into_iter().map(|(kind, name)| MeshIdentity::new(&app.name, kind, name)).collect()
}
