//! Renders volumes, their mounts and their claims.
//!
//! A claim outlives its app, so its name depends on the app's name and must never change.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use synod_spec::{DATA_PATH, FILES_PATH, FileSource, Mount, MountSource, Service};

use super::values::ValueSources;
use super::{ServiceRenderer, labels, object};
use crate::ObjectKind;
use crate::shape::{is_label, secret_key, short_hash, workload_kind};

const FILES_VOLUME: &str = "files";
/// The mounted directory of a claim. Databases refuse its root, which may contain `lost+found`.
const CLAIM_DIRECTORY: &str = "data";

#[derive(Default)]
pub(super) struct PodStorage {
    /// By name.
    pub(super) volumes: BTreeMap<String, Value>,
    /// By path, so that parents come first.
    pub(super) mounts: BTreeMap<String, Value>,
    pub(super) claims: Vec<Value>,
    pub(super) claim_templates: Vec<Value>,
}

impl PodStorage {
    fn add_volume(&mut self, name: &str, mut source: Value) {
        source["name"] = name.into();
        self.volumes.insert(name.to_owned(), source);
    }

    fn add_claim(&mut self, volume: &str, claim: Value) {
        self.add_volume(
            volume,
            json!({ "persistentVolumeClaim": { "claimName": claim["metadata"]["name"] } }),
        );
        if !self.claims.contains(&claim) {
            self.claims.push(claim);
        }
    }

    fn mount(&mut self, volume: &str, sub_path: Option<&str>, target: &str, read_only: bool) {
        let mount = json!({ "name": volume, "mountPath": target, "subPath": sub_path, "readOnly": read_only.then_some(true) });
        self.mounts.insert(target.to_owned(), mount);
    }
}

impl ServiceRenderer<'_> {
    pub(super) fn storage(&self, sources: &ValueSources) -> PodStorage {
        let mut storage = PodStorage::default();
        if !self.service.files.is_empty() {
            storage.add_volume(FILES_VOLUME, self.files_volume(sources));
            storage.mount(FILES_VOLUME, None, FILES_PATH, true);
        }
        let implicit =
            |source, target: &str| Mount { source, target: target.into(), read_only: false };
        let data = self.service.data.as_ref().map(|_| implicit(MountSource::Anonymous, DATA_PATH));
        let shm = self
            .container
            .shm_size
            .map(|size| implicit(MountSource::Tmpfs { size: Some(size) }, "/dev/shm"));
        let mounts = data.iter().chain(&shm).chain(&self.container.mounts);
        let mounts: BTreeMap<_, _> = mounts.map(|mount| (&mount.target, mount)).collect();
        for mount in mounts.values() {
            self.add_mount(&mut storage, mount);
        }
        storage
    }

    fn add_mount(&self, storage: &mut PodStorage, mount: &Mount) {
        let Mount { source, target, read_only } = mount;
        let (app, service) = (&self.app.name, &self.service.name);
        let mut volume = format!("data-{}", short_hash(&[app, target]));
        let mut sub_path = Some(CLAIM_DIRECTORY);
        match source {
            MountSource::Bind(_) => return,
            MountSource::File(name) => {
                return storage.mount(FILES_VOLUME, Some(name), target, true);
            }
            MountSource::Anonymous if workload_kind(self.service) == ObjectKind::StatefulSet => {
                storage.claim_templates.push(self.claim(&volume, Some(service), false));
            }
            MountSource::Anonymous if target == DATA_PATH => {
                // A task works on the first claim of the service that it prepares.
                let owner = self.app.services.values().find(|other| {
                    other.data.is_some()
                        && other.data_dir(0) == self.service.data_dir(0)
                        && workload_kind(other) == ObjectKind::StatefulSet
                });
                let service = owner.map_or(service, |owner| &owner.name);
                storage.add_claim(
                    &volume,
                    self.claim(&format!("{volume}-{service}-0"), Some(service), false),
                );
            }
            MountSource::Anonymous => {
                storage.add_volume(&volume, json!({ "emptyDir": {} }));
                sub_path = None;
            }
            MountSource::Tmpfs { size } => {
                let source =
                    json!({ "emptyDir": { "medium": "Memory", "sizeLimit": size.map(quantity) } });
                storage.add_volume(&volume, source);
                sub_path = None;
            }
            MountSource::Volume { name, .. } => {
                volume = format!("volume-{}", short_hash(&[name]));
                let claim = format!("{app}.{}", if is_label(name) { name } else { &volume });
                storage.add_claim(&volume, self.claim(&claim, None, self.has_many_users(name)));
            }
        }
        storage.mount(&volume, sub_path, target, *read_only);
    }

    fn files_volume(&self, sources: &ValueSources) -> Value {
        let (mut configs, mut secrets) = (Vec::new(), Vec::new());
        for (path, source) in &self.service.files {
            match source {
                FileSource::Config(name) => configs.push(json!({ "key": name, "path": path })),
                FileSource::Secret { name, previous } => {
                    secrets.push(json!({ "key": secret_key(name, *previous), "path": path }));
                }
            }
        }
        let source = |kind: &str, name: &str, items: &[Value]| {
            (!items.is_empty()).then(|| json!({ kind: { "name": name, "items": items } }))
        };
        json!({ "projected": { "sources": [
            source("configMap", &sources.config_files, &configs),
            source("secret", &sources.secret_files, &secrets),
        ] } })
    }

    fn claim(&self, name: &str, service: Option<&str>, is_shared: bool) -> Value {
        let size = self.installation.volume_size.as_deref().unwrap_or("10Gi");
        let body = json!({ "spec": {
            "accessModes": [if is_shared { "ReadWriteMany" } else { "ReadWriteOnce" }],
            "resources": { "requests": { "storage": size } },
            "storageClassName": self.installation.storage_class,
        } });
        object(
            ObjectKind::PersistentVolumeClaim,
            name,
            &labels(self.mode, &self.app.name, service),
            body,
        )
    }

    /// Returns whether Pods on several nodes may need a volume at once.
    fn has_many_users(&self, volume: &str) -> bool {
        let is_volume = |mount: &Mount| matches!(&mount.source, MountSource::Volume { name, .. } if name == volume);
        let uses = |service: &&Service| service.mounts().iter().any(is_volume);
        let users = self.app.services.values().filter(uses);
        let count = |it: &Service| it.autoscale.map_or(it.instances, |settings| settings.max);
        users
            .map(|it| count(it) + u32::from(it.rollout.is_some()) + u32::from(it.place.per_node))
            .sum::<u32>()
            > 1
    }
}

/// Formats a number of bytes as the API server does, so that it reads back unchanged.
pub(super) fn quantity(bytes: u64) -> String {
    let units = [
        (1 << 40, "Ti"),
        (1 << 30, "Gi"),
        (1 << 20, "Mi"),
        (1_000_000_000, "G"),
        (1_000_000, "M"),
        (1 << 10, "Ki"),
        (1000, "k"),
    ];
    let (size, unit) =
        units.into_iter().find(|(size, _)| bytes.is_multiple_of(*size)).unwrap_or((1, ""));
    format!("{}{unit}", bytes / size)
}
