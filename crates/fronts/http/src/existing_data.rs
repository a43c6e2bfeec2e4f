//! Keeps a service with its data when it is renamed, or relocated as after `synod cluster init`.

mod successors;

use synod_controller::{VersionedRecord, list};
use synod_jobs::{AppReadError, ApplyParams, DataBinding};
use synod_nodes::NodeRecord;
use synod_rest::{Problem, ProblemKind};
use synod_spec::{App, NODE_DIR, Service};
use synod_store::{Compare, CompareOp, KeyCheck, KeyRange, Op, Put, Revision, SYNOD, Txn};

use crate::api::AdminApi;
pub(crate) use successors::delete_bindings;
use successors::has_data;

/// Gives the services of `params` the `data` paths that they already use. Returns the earlier
/// manifests that matter, newest first. There are none for a new app and outside a cluster.
pub(crate) async fn keep_paths(
    api: &AdminApi,
    params: &mut ApplyParams,
) -> Result<Vec<App>, Problem> {
    if !params.app.services.values().any(Service::has_local_data)
        || api.deps().kube.is_some()
        || first_server(api).await?.is_none()
    {
        return Ok(Vec::new());
    }
    let (name, releases) = (&params.app.name, api.deployer().releases());
    let previous = match api.jobs().app(name).await {
        Err(AppReadError::NotFound(_)) if releases.list(name).await?.is_empty() => {
            return Ok(Vec::new());
        }
        Err(AppReadError::NotFound(_)) => releases.get(name, None).await?.manifest.app,
        previous => previous?,
    };
    let gains_data = |name: &String| has_data(&params.app, name) && !has_data(&previous, name);
    let mut history = vec![previous.clone()];
    if params.app.services.keys().any(gains_data) {
        for release in releases.list(name).await? {
            history.push(releases.get(name, Some(release.number)).await?.manifest.app);
        }
    }
    let previous = with_predecessors(previous, &params.app, &history);
    match inherit_paths(&mut params.app, &previous).first().filter(|_| !params.force) {
        Some(change) => {
            let detail = format!(
                "{change}; nothing was changed. To take the data along, run `synod data export`, \
                 `synod up --force` and `synod data import`"
            );
            Err(Problem::new(ProblemKind::AppOnOtherNode, detail))
        }
        None => Ok(history),
    }
}

/// Adds the earlier form of each service that `app` renames or brings back with the same relative
/// `data` path.
fn with_predecessors(mut previous: App, app: &App, history: &[App]) -> App {
    let root = App::relocated_data_root(&app.name);
    let path = |service: &Service| service.data.as_ref().map(ToString::to_string);
    for (name, new) in &app.services {
        let Some(to) = path(new).filter(|_| !has_data(&previous, name)) else { continue };
        let Some(relative) = to.strip_prefix(&root) else { continue };
        let removed = previous.services.values().filter(|old| !has_data(app, &old.name));
        let earlier = history.iter().filter_map(|manifest| manifest.services.get(name));
        let matches = |old: &&Service| path(old).is_some_and(|from| from.ends_with(relative));
        if let Some(old) = removed.chain(earlier).find(matches).cloned() {
            previous.services.insert(name.clone(), old);
        }
    }
    previous
}

/// Describes the services whose directory would change for a reason that the manifest may not show.
fn inherit_paths(app: &mut App, previous: &App) -> Vec<String> {
    let root = App::relocated_data_root(&app.name);
    let (mut kept, mut changes) = (Vec::new(), Vec::new());
    for (name, new) in &app.services {
        let old =
            previous.services.get(name).filter(|old| old.is_relocated() || new.is_relocated());
        let Some((old, new)) = old.and_then(|old| old.data.clone().zip(new.data.clone())) else {
            continue;
        };
        let (from, to) = (old.to_string(), new.to_string());
        let resolves_to = |path: &str, prefix: &str, real: &str| {
            path.strip_prefix(prefix).is_some_and(|rest| real.ends_with(rest))
        };
        if from == to || from.starts_with(NODE_DIR) && to.starts_with(NODE_DIR) {
            continue;
        }
        if resolves_to(&to, &root, &from) {
            kept.push((new, old));
        } else if !resolves_to(&to, NODE_DIR, &from) && !resolves_to(&from, NODE_DIR, &to) {
            changes.push(format!("service {name} has its data in {from}, and would start in {to}"));
        }
    }
    // This includes a new task that shares the directory of an existing service.
    for data in app.services.values_mut().flat_map(|service| &mut service.data) {
        if let Some((_, old)) = kept.iter().find(|(new, _)| new == data) {
            data.clone_from(old);
        }
    }
    changes
}

/// Binds the slots of `app` whose data exists. Returns the keys for [`delete_bindings`].
pub(crate) async fn bind(
    api: &AdminApi,
    app: &App,
    history: &[App],
) -> Result<Vec<String>, Problem> {
    if let Some(previous) = history.first() {
        bind_to_first_server(api, previous).await?;
    }
    successors::bind(api.store(), app, history).await
}

/// Binds the data of an app that has been down since before `synod cluster init` to the first
/// server. The control loop has bound the data of all other apps.
async fn bind_to_first_server(api: &AdminApi, previous: &App) -> Result<(), Problem> {
    if api.jobs().running_jobs(&previous.name).await?.is_some() {
        return Ok(());
    }
    let Some(node) = first_server(api).await? else { return Ok(()) };
    let binding = DataBinding { node };
    let services =
        previous.services.values().filter(|it| it.has_local_data() && !it.is_relocated());
    for service in services {
        for slot in 0..service.instances {
            let key = DataBinding::key(&previous.name, &service.name, slot);
            let check = KeyCheck::ModRevision(CompareOp::Equal, Revision::ZERO);
            let compares = vec![Compare { keyspace: SYNOD, range: KeyRange::key(&*key), check }];
            let then = vec![Op::Put(Put::new(SYNOD, key, binding.encode()))];
            api.store().txn(Txn { compares, then, otherwise: Vec::new() }).await?;
        }
    }
    Ok(())
}

async fn first_server(api: &AdminApi) -> Result<Option<String>, Problem> {
    let listed = list(api.store(), SYNOD, &[KeyRange::prefix(NodeRecord::PREFIX)]).await?;
    let first = listed.kvs.iter().min_by_key(|kv| kv.create_revision);
    Ok(first.and_then(|kv| NodeRecord::parse_key(&kv.key.to_text_lossy())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn app(dir: &str, data: &str) -> App {
        let text =
            format!("app = 'a'\nservice.db = {{ run = 'x', dir = '{dir}', data = '{data}' }}");
        synod_manifest::parse(&text, "/app.toml".as_ref(), &Default::default()).unwrap()
    }

    #[test]
    fn existing_data_is_kept_or_reported() {
        for (old, new, expected) in [
            ("/src/db", "/@node/data/a/db", Some("/src/db")),
            ("/synod/db", "/@node/db", Some("/@node/db")),
            ("/@node/one", "/@node/two", Some("/@node/two")),
            ("/src/db", "/@node/data/a/other", None),
            ("/home/ann/db", "/home/bob/db", None),
        ] {
            let mut applied = app("/@project", new);
            let changes = inherit_paths(&mut applied, &app("/src", old));
            let path = applied.services["db"].data_dir(0).filter(|_| changes.is_empty());
            assert_eq!(path, expected.map(Into::into), "{old} to {new}");
        }
        let relocated = app("/@project", "/@node/data/a/db");
        assert_eq!(inherit_paths(&mut app("/src", "/src/db"), &relocated).len(), 1);
    }
}
