//! Keeps the compiled endpoints of the services that have not changed.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use synod_routing::UpstreamCluster;

/// The clusters of each service's ports, by `<app>/<service>`.
#[derive(Default)]
pub(in crate::gateway) struct UpstreamCache(Mutex<BTreeMap<String, Vec<UpstreamCluster>>>);

impl UpstreamCache {
    pub(in crate::gateway) fn get_or_build(
        &self,
        app: &str,
        service: &str,
        build: impl FnOnce() -> Vec<UpstreamCluster>,
    ) -> Vec<UpstreamCluster> {
        self.0.lock().entry(format!("{app}/{service}")).or_insert_with(build).clone()
    }

    pub(super) fn clear(&mut self) {
        self.0.get_mut().clear();
    }

    pub(super) fn remove_service(&mut self, app: &str, service: &str) {
        self.0.get_mut().remove(&format!("{app}/{service}"));
    }

    pub(super) fn remove_instance(&mut self, app: &str, id: &str) {
        match synod_placement::Instance::parse_id(id) {
            Some((service, ..)) => self.remove_service(app, service),
            None => self.clear(),
        }
    }
}
