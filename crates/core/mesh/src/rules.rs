//! Derives an app's rules from its manifest.

use std::collections::{BTreeMap, BTreeSet};

use synod_spec::{AllowRule, App, Listener, SagaAction, TemplateSegment};

/// The callers of one service or route.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TargetRules {
    /// False if `[allow]` lists the target.
    pub is_derived: bool,
    pub rules: Vec<AllowRule>,
}

/// Returns the rules of every service and every route without `for`, by `SERVICE` or `route.NAME`.
/// An app outside the mesh gets the rules that it would have in it.
#[must_use]
pub fn effective_rules(app: &App) -> BTreeMap<String, TargetRules> {
    let mut targets = BTreeMap::new();
    for (target, rules) in derive(app) {
        targets.insert(target, TargetRules { is_derived: true, rules: Vec::from_iter(rules) });
    }
    for (target, rules) in app.mesh.iter().flat_map(|mesh| &mesh.allow) {
        targets.insert(target.clone(), TargetRules { is_derived: false, rules: rules.clone() });
    }
    inherit_through_routes(app, &mut targets);
    for TargetRules { rules, .. } in targets.values_mut().filter(|target| target.is_derived) {
        remove_redundant(rules);
    }
    targets
}

fn derive(app: &App) -> BTreeMap<String, BTreeSet<AllowRule>> {
    let mut targets = BTreeMap::<String, BTreeSet<_>>::new();
    let routes = || app.routes.values().filter(|route| route.attached_to.is_none());
    targets.extend(routes().map(|route| (format!("route.{}", route.name), BTreeSet::new())));
    let mut allow = |target: &str, caller: &str, port: Option<&String>| {
        let rule = AllowRule { caller: caller.into(), port: port.cloned(), ..Default::default() };
        targets.entry(target.to_owned()).or_default().insert(rule);
    };
    for service in app.services.values() {
        // Replicas often form a cluster of their own.
        allow(&service.name, &service.name, None);
        service.needs.iter().for_each(|need| allow(&need.service, &service.name, None));
        for segment in service.segments() {
            match segment {
                TemplateSegment::Route { route, .. } => {
                    allow(&format!("route.{route}"), &service.name, None);
                }
                TemplateSegment::Service { service: target, port, .. } => {
                    allow(target, &service.name, Some(port));
                }
                _ => {}
            }
        }
        for port in service.ports.iter().filter(|port| !port.publish.is_empty()) {
            allow(&service.name, "node.*", Some(&port.name));
        }
    }
    for route in routes() {
        let caller = format!("route.{}", route.name);
        route.to.iter().for_each(|to| allow(&to.service, &caller, Some(&to.port)));
        route.calls().iter().for_each(|to| allow(&to.service, &caller, Some(&to.port)));
    }
    let mut allow_call = |to: &Listener, caller: &str| allow(&to.service, caller, Some(&to.port));
    for subscription in app.subscriptions.values() {
        let caller = format!("subscription.{}", subscription.name);
        subscription.to.iter().for_each(|to| allow_call(to, &caller));
    }
    for saga in app.sagas.values() {
        let caller = format!("saga.{}", saga.name);
        for step in &saga.steps {
            if let SagaAction::Call(to) = &step.action {
                allow_call(to, &caller);
            }
            step.undo.iter().for_each(|to| allow_call(to, &caller));
        }
    }
    targets
}

/// Lets the callers of a service call the targets of the routes that are attached to it.
fn inherit_through_routes(app: &App, targets: &mut BTreeMap<String, TargetRules>) {
    let own = targets.clone();
    for route in app.routes.values() {
        let Some(attached) = &route.attached_to else { continue };
        let rules = own.get(&attached.service).into_iter().flat_map(|target| &target.rules);
        for rule in rules.filter(|rule| rule.port.iter().all(|port| *port == attached.port)) {
            for to in &route.to {
                if let Some(target) = targets.get_mut(&to.service).filter(|it| it.is_derived) {
                    target.rules.push(AllowRule { port: Some(to.port.clone()), ..rule.clone() });
                }
            }
        }
    }
}

/// Removes the rules of callers that may use every port anyway.
fn remove_redundant(rules: &mut Vec<AllowRule>) {
    rules.sort_unstable();
    rules.dedup_by(|rule, first| {
        rule == first || rule.caller == first.caller && first.port.is_none() && first.path.is_none()
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(manifest: &str) -> Vec<String> {
        let app = synod_manifest::parse(manifest, "/app.toml".as_ref(), &Default::default());
        let lines = effective_rules(&app.unwrap()).into_iter().map(|(target, it)| {
            let rules = Vec::from_iter(it.rules.iter().map(ToString::to_string));
            format!("{target}: {}", rules.join(", "))
        });
        lines.collect()
    }

    #[test]
    fn derives_rules_from_every_kind_of_reference() {
        let manifest = r#"
            app = "shop"
            mesh = true
            allow.pay = ["saga.buy POST /charges"]
            service.db = { run = "x", ports = { sql = { proto = "tcp", publish = 5432 } } }
            service.pay = { run = "x", ports = { http = "auto" } }
            service.stock = { run = "x", ports = { http = "auto", admin = "auto" } }
            subscription.mail = { on = ["*"], to = "web:/events" }
            route.site.to = "web"
            saga.buy.steps = [{ name = "a", call = "pay:/charges", undo = "stock:/undo" }]
            [service.web]
            run = "x ${service.stock.admin.url} ${service.db.port} ${route.site.url}"
            ports.http = "auto"
            needs = ["db", "pay"]
        "#;
        let expected = [
            "db: db, node.* :sql, web",
            "pay: saga.buy POST /charges",
            "route.site: web",
            "stock: saga.buy :http, stock, web :admin",
            "web: route.site :http, subscription.mail :http, web",
        ];
        assert_eq!(rules(manifest), expected);
    }
}
