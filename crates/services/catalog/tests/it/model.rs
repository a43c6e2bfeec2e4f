//! Random changes through a current and a lagging server, compared with a model.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_base::Xoshiro256;
use synod_catalog::{
    Catalog, CatalogChange, CatalogCheck, CatalogQuery, CatalogRegistration, CatalogService,
    CatalogView, CheckStatus, NodeUpdate,
};
use tokio::time::timeout;

use crate::support::{Fixture, check, node, service};

const NODES: [&str; 2] = ["n1", "N2"];
const NAMES: [&str; 2] = ["web", "DB"];

#[derive(Clone, Debug, Default, PartialEq)]
struct ModelNode {
    address: String,
    services: BTreeMap<String, CatalogService>,
    checks: BTreeMap<String, CatalogCheck>,
}

/// Returns a node's state after a change, or an error if the change is refused.
fn step(old: Option<ModelNode>, change: &CatalogChange) -> Result<Option<ModelNode>, ()> {
    let mut exists = old.is_some();
    let old = old.unwrap_or_default();
    let mut new = old.clone();
    match change {
        CatalogChange::DeregisterNode => exists = false,
        CatalogChange::DeregisterCheck { id } => _ = new.checks.remove(id),
        CatalogChange::DeregisterService { id } => {
            new.services.remove(id);
            new.checks.retain(|_, check| check.service_id != *id);
        }
        CatalogChange::UpdateCheck { id, status, .. } => {
            new.checks.get_mut(id).ok_or(())?.status = *status;
        }
        CatalogChange::Register(it) => {
            match &it.node {
                NodeUpdate::Set(node) => (exists, new.address) = (true, node.address.clone()),
                _ => exists.then_some(()).ok_or(())?,
            }
            if let Some(service) = &it.service {
                new.services.insert(service.id.clone(), service.clone());
                new.checks.retain(|_, check| !it.replace_checks || check.service_id != service.id);
            }
            for check in &it.checks {
                let status =
                    old.checks.get(&check.id).filter(|_| it.keep_status).unwrap_or(check).status;
                new.checks.insert(check.id.clone(), CatalogCheck { status, ..check.clone() });
            }
        }
    }
    for check in new.checks.values_mut().filter(|check| !check.service_id.is_empty()) {
        check.service_name = new.services.get(&check.service_id).ok_or(())?.name.clone();
    }
    Ok(exists.then_some(new))
}

fn observe(view: &CatalogView, node: &str) -> Option<ModelNode> {
    Some(ModelNode {
        address: view.node(node)?.address.clone(),
        services: view
            .node_instances(node)
            .map(|it| (it.service.id.clone(), it.service.value.clone()))
            .collect(),
        checks: view.node_checks(node).map(|it| (it.id.clone(), it.value.clone())).collect(),
    })
}

fn pick<T: Copy>(random: &mut Xoshiro256, items: &[T]) -> T {
    items[random.below(items.len() as u64) as usize]
}

fn random_change(random: &mut Xoshiro256) -> CatalogChange {
    let (service_id, check_id) = (pick(random, &["a", "b"]), pick(random, &["x", "y", "z"]));
    let status = pick(random, &[CheckStatus::Passing, CheckStatus::Critical]);
    match random.below(20) {
        0 => CatalogChange::DeregisterNode,
        1..4 => CatalogChange::DeregisterService { id: service_id.into() },
        4..6 => CatalogChange::DeregisterCheck { id: check_id.into() },
        6..8 => CatalogChange::UpdateCheck { id: check_id.into(), status, output: String::new() },
        _ => CatalogRegistration {
            node: pick(random, &[None, None, None, Some("h1"), Some("h2")])
                .map(node)
                .unwrap_or_default(),
            service: pick(random, &[true, false])
                .then(|| service(service_id, pick(random, &NAMES))),
            checks: (0..random.below(2))
                .map(|_| CatalogCheck { status, ..check(check_id, pick(random, &["", "a", "b"])) })
                .collect(),
            keep_status: pick(random, &[true, false]),
            replace_checks: pick(random, &[true, false]),
        }
        .into(),
    }
}

fn queries() -> Vec<CatalogQuery> {
    use CatalogQuery as Q;
    let mut queries = vec![Q::All, Q::Nodes, Q::Services, Q::Checks];
    for (node, name) in NODES.into_iter().zip(NAMES) {
        queries.extend([Q::Node, Q::NodeServices, Q::NodeChecks].map(|query| query(node.into())));
        queries.extend(
            [Q::Service, Q::ServiceChecks, Q::ServiceHealth].map(|query| query(name.into())),
        );
    }
    queries
}

/// Returns the revisions of the records in a result.
fn result(view: &CatalogView, query: &CatalogQuery) -> Vec<u64> {
    use CatalogQuery as Q;
    let both = |a, b| [result(view, &a), result(view, &b)].concat();
    let [first, second] = NODES.map(String::from);
    match query {
        Q::All => both(Q::Node(first), Q::Node(second)),
        Q::Nodes => view.nodes().map(|it| it.modify_index).collect(),
        Q::Services => view.all_instances().map(|it| it.service.modify_index).collect(),
        Q::Checks => both(Q::NodeChecks(first), Q::NodeChecks(second)),
        Q::Node(node) => both(Q::NodeServices(node.clone()), Q::NodeChecks(node.clone())),
        Q::NodeServices(node) => {
            let services = view.node_instances(node).map(|it| it.service.modify_index);
            services.chain(view.node(node).map(|it| it.modify_index)).collect()
        }
        Q::NodeChecks(node) => view.node_checks(node).map(|it| it.modify_index).collect(),
        Q::Service(name) => view
            .instances(name)
            .flat_map(|it| [it.node.modify_index, it.service.modify_index])
            .collect(),
        Q::ServiceChecks(name) => view
            .instances(name)
            .flat_map(|it| it.service_checks().map(|it| it.modify_index))
            .collect(),
        Q::ServiceHealth(name) => {
            let checks = view.instances(name).flat_map(|it| it.checks().map(|it| it.modify_index));
            checks.chain(result(view, &Q::Service(name.clone()))).collect()
        }
    }
}

#[tokio::test(start_paused = true)]
async fn indexes_rise_and_watches_wake_exactly_when_results_change() {
    let fixture = Fixture::new().await;
    let catalog = &fixture.catalog;
    // This view advances only while its own changes wait for it.
    let lagging = Catalog::new(fixture.store.clone(), fixture.keyspace);
    let mut follow = lagging.run();
    let mut watches: Vec<_> =
        queries().into_iter().map(|it| (catalog.watch(it.clone()), it)).collect();
    let (mut random, mut before) = (Xoshiro256::new(1), fixture.reload().await);
    for round in 0..3000 {
        let (node, change) = (pick(&mut random, &NODES), random_change(&mut random));
        let context = format!("round {round}, {node}, {change:?}");
        let is_lagging = random.below(3) == 0;
        let outcome = if is_lagging {
            tokio::select! {
                biased;
                outcome = tokio::task::unconstrained(lagging.apply(node, &change)) => outcome,
                () = &mut follow => unreachable!(),
            }
        } else {
            catalog.apply(node, &change).await
        };
        catalog.sync().await.unwrap();
        let after = fixture.reload().await;

        let old = observe(&before, node);
        let expected = step(old.clone(), &change);
        assert_eq!(outcome.is_ok(), expected.is_ok(), "{context}: {outcome:?}");
        let expected = expected.unwrap_or(old.clone());
        assert_eq!(observe(&after, node), expected, "{context}");
        assert_eq!(after.revision() == before.revision(), expected == old, "{context}");

        // This change may write tombstones for records that are already gone.
        let may_rise = is_lagging && matches!(change, CatalogChange::DeregisterNode);
        for (watch, query) in &mut watches {
            let is_changed = result(&before, query) != result(&after, query);
            let is_woken =
                timeout(Duration::ZERO, tokio::task::unconstrained(watch.changed())).await.is_ok();
            assert_eq!(is_woken, is_changed, "{context}: {query:?}");
            let (old, new) = (before.index(query), after.index(query));
            assert!(
                if new > old { is_changed || may_rise } else { new == old && !is_changed },
                "{context}: {query:?}, {old} to {new}"
            );
            let view = catalog.view();
            assert_eq!(
                (view.index(query), result(&view, query)),
                (new, result(&after, query)),
                "{context}: {query:?}"
            );
        }
        before = after;
    }
}
