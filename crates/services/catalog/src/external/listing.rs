//! Lists the instances that registered from outside, for `synod services` and the console.

use synod_controller::{RangeUpdate, list};
use synod_jobs::keys;
use synod_registry::{ExternalRegistration, RegistryFilter};
use synod_store::{Error, KeyRange, SYNOD};

use super::Declarations;
use super::selection::selects;
use crate::{Catalog, CatalogInstance};

impl Catalog {
    /// Lists the instances that Synod does not run. A filter with an app selects the instances that
    /// the app uses, by the names that it gives them.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn external_registrations(
        &self,
        filter: &RegistryFilter,
    ) -> Result<Vec<ExternalRegistration>, Error> {
        let prefix = filter.app.as_deref().map_or_else(|| keys::JOBS.to_owned(), keys::jobs);
        let mut declared = Declarations::default();
        declared.apply(&RangeUpdate::Snapshot(
            list(&*self.store, SYNOD, &[KeyRange::prefix(prefix)]).await?,
        ));
        self.sync().await?;
        let (view, sources) = (self.view(), Vec::from_iter(declared.sources()));
        let outside = view.all_instances().filter(|instance| instance.service.managed.is_none());
        let listed = outside.filter_map(|instance| {
            let users = sources.iter().filter(|(_, source)| selects(source, instance.service));
            let used_by: Vec<_> = users.map(|(name, _)| (*name).clone()).collect();
            let is_match = match (&filter.app, &filter.service) {
                (Some(app), Some(service)) => used_by.contains(&format!("{app}/{service}")),
                (Some(_), None) => !used_by.is_empty(),
                (None, Some(service)) => instance.service.name.eq_ignore_ascii_case(service),
                (None, None) => true,
            };
            is_match.then(|| registration(instance, used_by))
        });
        Ok(listed.collect())
    }
}

fn registration(instance: CatalogInstance<'_>, used_by: Vec<String>) -> ExternalRegistration {
    let (host, port) = (instance.host().trim_matches(['[', ']']), instance.service.port);
    ExternalRegistration {
        service: instance.service.name.clone(),
        instance: instance.service.id.clone(),
        node: instance.node.name.clone(),
        address: if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        },
        tags: instance.service.tags.clone(),
        health: instance.status().as_str().to_owned(),
        used_by,
    }
}
