//! Computes the catalog records of the instances in Synod's registry.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;

use synod_controller::{RangeUpdate, VersionedRecord};
use synod_jobs::JobsMirror;
use synod_registry::{AddressKey, InstanceHealth, Registration, StableAddress};
use synod_spec::Port;
use synod_store::{Compare, KeyRange, SYNOD};

use crate::plan::{not_written_after, written_at};
use crate::record::MANAGED_PREFIX;
use crate::{
    CatalogChange, CatalogCheck, CatalogNode, CatalogRegistration, CatalogService, CatalogView,
    CheckStatus, ManagedService, NodeUpdate,
};

const REGISTRY: &str = "registry/";
const ADDRESSES: &str = "node-addresses/";

/// A change of one node, and the conditions under which it is current.
pub(crate) struct CopyStep {
    pub(crate) node: String,
    pub(crate) change: CatalogChange,
    pub(crate) conditions: Vec<Compare>,
}

/// The records of keyspace `synod` that the copy is computed from.
#[derive(Default)]
pub(crate) struct RegistrySource {
    /// Each registration's revision and value, by key. An unreadable value is `None`.
    registrations: BTreeMap<String, (u64, Option<Registration>)>,
    addresses: HashMap<AddressKey, BTreeMap<String, SocketAddr>>,
    jobs: JobsMirror,
}

/// Returns the record of a node that runs instances but has not registered itself.
pub(crate) fn placeholder_node(name: &str) -> CatalogNode {
    let meta = [("synod-agent".into(), "false".into())].into();
    CatalogNode { name: name.into(), meta, ..CatalogNode::default() }
}

impl RegistrySource {
    pub(crate) fn ranges() -> [KeyRange; 3] {
        [REGISTRY, ADDRESSES, synod_jobs::keys::JOBS].map(KeyRange::prefix)
    }

    pub(crate) fn apply(&mut self, update: &RangeUpdate) {
        if update.is_snapshot() {
            *self = Self::default();
        }
        self.jobs.apply(update);
        for (_, kv) in update.changes() {
            let key = kv.key.to_text_lossy();
            if let Some((node, port)) =
                StableAddress::node_of(&key).zip(StableAddress::parse_key(&key))
            {
                let addresses = self.addresses.entry(port).or_default();
                match StableAddress::from_key_value(kv) {
                    Ok((_, address)) => addresses.insert(node.into(), address.socket_addr()),
                    Err(_) => addresses.remove(node),
                };
            } else if kv.is_tombstone() {
                self.registrations.remove(&key);
            } else if key.starts_with(REGISTRY) {
                let value = Registration::from_key_value(kv).ok().map(|(_, value)| value);
                self.registrations.insert(key, (kv.mod_revision.get(), value));
            }
        }
        self.addresses.retain(|_, addresses| !addresses.is_empty());
    }

    /// Returns the changes that make `view` match the registry. Registrations come first, so that a
    /// service whose instances are replaced is never empty.
    pub(crate) fn diff(&self, view: &CatalogView) -> Vec<CopyStep> {
        let mut obsolete: BTreeMap<_, _> = view
            .all_instances()
            .filter_map(|it| {
                it.service
                    .managed
                    .as_ref()
                    .map(|managed| ((&it.node.name, &it.service.id), managed))
            })
            .collect();
        let mut steps = Vec::new();
        for registration in self.registrations.values().filter_map(|(_, value)| value.as_ref()) {
            let Registration { app, service: name, instance, node, .. } = registration;
            for service in self.services_of(registration) {
                let check = readiness_check(&service.id, registration.health);
                if let Some(old) = view.instance(node, &service.id) {
                    obsolete.remove(&(&old.node.name, &old.service.id));
                    if old.service.value == service
                        && old.service_checks().any(|old| old.output == check.output)
                    {
                        continue;
                    }
                }
                let change = CatalogRegistration {
                    node: NodeUpdate::CreateIfMissing(placeholder_node(node)),
                    service: Some(service),
                    checks: vec![check],
                    ..CatalogRegistration::default()
                };
                let conditions = self.conditions(app, name, instance);
                steps.push(CopyStep { node: node.clone(), change: change.into(), conditions });
            }
        }
        steps.extend(obsolete.into_iter().map(|((node, id), managed)| CopyStep {
            node: node.clone(),
            change: CatalogChange::DeregisterService { id: id.clone() },
            conditions: self.conditions(&managed.app, &managed.service, &managed.instance),
        }));
        steps
    }

    /// Returns the conditions that keep a lagging server from writing an instance's older state.
    fn conditions(&self, app: &str, service: &str, instance: &str) -> Vec<Compare> {
        let key = format!("{REGISTRY}{app}/{service}/{instance}");
        let revision = self.jobs.revision.get();
        vec![
            written_at(
                SYNOD,
                &key,
                self.registrations.get(&key).map_or(0, |(written, _)| *written),
            ),
            not_written_after(SYNOD, KeyRange::key(synod_jobs::keys::job(app, service)), revision),
            not_written_after(SYNOD, KeyRange::prefix(ADDRESSES), revision),
        ]
    }

    /// Returns one record per port, or one with port 0 if the instance has none. `consul.name`
    /// adds a record for the first port.
    fn services_of(&self, registration: &Registration) -> Vec<CatalogService> {
        let Registration { app, service, instance, version, .. } = registration;
        let job = self.jobs.apps.get(app).and_then(|app| app.jobs.get(service));
        let declared: &[Port] = job.map_or(&[], |job| &job.value.spec.ports);
        let position = |name: &str| declared.iter().position(|port| port.name == name);
        let mut ports: Vec<_> =
            registration.ports.iter().map(|(name, port)| (name.as_str(), port.number)).collect();
        ports.sort_by_key(|(name, _)| position(name).unwrap_or(usize::MAX));
        if ports.is_empty() {
            ports.push(("", 0));
        }
        let meta = [("synod-app", app), ("synod-service", service), ("synod-version", version)];
        let record = |(index, (port, number)): (usize, (&str, u16))| {
            let suffix =
                |separator| if index == 0 { String::new() } else { format!("{separator}{port}") };
            let mut published = position(port).into_iter().flat_map(|at| &declared[at].publish);
            let stable_addresses = self.addresses.get(&AddressKey::service(app, service, port));
            CatalogService {
                id: format!("{MANAGED_PREFIX}{app}:{instance}{}", suffix(':')),
                name: format!("{app}-{service}{}", suffix('-')),
                address: registration.address.to_string(),
                port: number,
                meta: meta.map(|(key, value)| (key.into(), value.clone())).into(),
                managed: Some(Box::new(ManagedService {
                    app: app.clone(),
                    service: service.clone(),
                    instance: instance.clone(),
                    port: port.into(),
                    stable_addresses: stable_addresses.cloned().unwrap_or_default(),
                    published: published.find(|at| !at.ip().to_canonical().is_loopback()).copied(),
                })),
                ..CatalogService::default()
            }
        };
        let mut records: Vec<_> = ports.into_iter().enumerate().map(record).collect();
        if let Some(listing) = job.and_then(|job| job.value.spec.consul.as_ref()) {
            let first = &mut records[0];
            first.tags.clone_from(&listing.tags);
            if !first.name.eq_ignore_ascii_case(&listing.name) {
                let id = format!("{}::alias", first.id);
                let alias = CatalogService { id, name: listing.name.clone(), ..first.clone() };
                records.push(alias);
            }
        }
        records
    }
}

fn readiness_check(service_id: &str, health: InstanceHealth) -> CatalogCheck {
    let (status, output) = match health {
        InstanceHealth::Passing => (CheckStatus::Passing, "The instance is ready"),
        InstanceHealth::Failing => (CheckStatus::Critical, "The instance is not ready"),
        InstanceHealth::Draining => (CheckStatus::Critical, "The instance is stopping"),
    };
    CatalogCheck {
        id: service_id.into(),
        name: "Synod readiness".into(),
        status,
        output: output.into(),
        service_id: service_id.into(),
        ..CatalogCheck::default()
    }
}
