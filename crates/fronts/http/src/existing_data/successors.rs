//! Passes a data binding on to a new or renamed service that uses the same directories.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use synod_agent::SlotPaths;
use synod_controller::list;
use synod_jobs::DataBinding;
use synod_rest::Problem;
use synod_spec::{App, Service};
use synod_store::{DeleteRange, KeyRange, Op, Put, SYNOD, Store, Txn};

struct SlotDirectories<'a> {
    service: &'a str,
    key: String,
    paths: BTreeSet<PathBuf>,
}

/// Omits daemons, which have a directory on each node.
fn slots(app: &App) -> Vec<SlotDirectories<'_>> {
    let services = app.services.values().filter(|it| it.has_local_data() && !it.place.per_node);
    let slots = services.flat_map(|service| {
        (0..service.instances).map(move |slot| SlotDirectories {
            service: &service.name,
            key: DataBinding::key(&app.name, &service.name, slot),
            paths: SlotPaths::of(&app.name, service, slot, 0).paths.into_iter().collect(),
        })
    });
    slots.collect()
}

pub(super) fn has_data(app: &App, service: &str) -> bool {
    app.services.get(service).is_some_and(Service::has_local_data)
}

/// Binds the slots of new services to the node of the last user of their directories. `history` has
/// the newest manifest first. Returns the bindings that are obsolete once `app` is applied.
pub(super) async fn bind(
    store: &dyn Store,
    app: &App,
    history: &[App],
) -> Result<Vec<String>, Problem> {
    let Some(previous) = history.first() else { return Ok(Vec::new()) };
    let range = KeyRange::prefix(format!("{}{}/", DataBinding::PREFIX, app.name));
    let kvs = list(store, SYNOD, &[range]).await?.kvs;
    let bindings: BTreeMap<_, _> =
        kvs.iter().map(|kv| (kv.key.to_text_lossy(), &kv.value)).collect();
    let history: Vec<_> = history.iter().map(slots).collect();
    let mut obsolete = Vec::new();
    for new in slots(app) {
        if has_data(previous, new.service) {
            continue;
        }
        let shares = |old: &SlotDirectories<'_>| !old.paths.is_disjoint(&new.paths);
        let Some(last) = history.iter().find(|slots| slots.iter().any(shares)) else { continue };
        for old in last {
            let is_removed = !has_data(app, old.service);
            if let Some(&binding) = bindings.get(&old.key)
                && (is_removed && shares(old) || new.paths.is_subset(&old.paths))
            {
                write(store, Op::Put(Put::new(SYNOD, new.key.clone(), binding.clone()))).await?;
                if is_removed && old.paths.is_subset(&new.paths) {
                    obsolete.push(old.key.clone());
                }
            }
        }
    }
    Ok(obsolete)
}

/// A failure is only logged, because the app is already applied.
pub(crate) async fn delete_bindings(store: &dyn Store, keys: Vec<String>) {
    for key in keys {
        let delete = Op::Delete(DeleteRange::new(SYNOD, KeyRange::key(&*key)));
        if let Err(error) = write(store, delete).await {
            tracing::warn!(key, %error, "failed to delete the binding of a renamed service");
        }
    }
}

async fn write(store: &dyn Store, op: Op) -> Result<(), synod_store::Error> {
    store.txn(Txn { then: vec![op], ..Txn::default() }).await.map(drop)
}
