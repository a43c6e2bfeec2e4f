//! Converts routes to the standard channel of the Gateway API.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde_json::{Value, json};
use synod_spec::{
    App, HeaderChanges, Policies, Protocol, ROUTE_TIMEOUT, Rewrite, Route, RouteAction,
    RouteConditions,
};

use super::{resilience_keys, set_keys};
use crate::Unsupported;
use crate::render::{RenderMode, labels, remove_unset};
use crate::shape::{HTTP_METHODS, find_port};

pub(super) fn export(
    app: &App,
    route: &Route,
    gateway: &str,
    omissions: &mut Vec<Unsupported>,
) -> Option<Value> {
    let mut omit = |key: &str, remedy: &str| {
        omissions.push(Unsupported::new(format!("route.{}.{key}", route.name), remedy));
    };
    if route.attached_to.is_some() {
        omit("for", "the route is left out; calls go straight to the Service");
        return None;
    }
    if route.is_tcp() {
        omit("tcp", "the route is left out; use publish = \"0.0.0.0:PORT\" on its target's port");
        return None;
    }
    if route.host.parse::<IpAddr>().is_ok() {
        omit("host", "the route is left out; the Gateway API needs a name, not an address");
        return None;
    }
    let is_open = list_omitted_keys(route, &mut omit);
    // A Gateway may refuse a host that has routes of both kinds.
    let mut on_host =
        app.routes.values().filter(|other| other.host == route.host && !other.is_tcp());
    let is_grpc = on_host.all(|other| fits_grpc_route(app, other));
    let mut rule =
        json!({ "matches": if is_grpc { grpc_matches(route) } else { http_matches(route) } });
    // A closed route keeps its matches. Otherwise a broader route would serve them unchecked.
    if is_open {
        rule["backendRefs"] = backends(app, route);
        rule["filters"] = filters(route);
        if route.timeout != ROUTE_TIMEOUT {
            let (seconds, millis) = (route.timeout.as_secs(), route.timeout.subsec_millis());
            let text =
                if millis == 0 { format!("{seconds}s") } else { format!("{seconds}s{millis}ms") };
            rule["timeouts"] = json!({ "request": text });
        }
    }
    let parent = match gateway.split_once('/') {
        Some((namespace, name)) => json!({ "namespace": namespace, "name": name }),
        None => json!({ "name": gateway }),
    };
    let mut object = json!({
        "apiVersion": "gateway.networking.k8s.io/v1",
        "kind": if is_grpc { "GRPCRoute" } else { "HTTPRoute" },
        "metadata": {
            "name": format!("{}-{}", app.name, route.name),
            "labels": labels(RenderMode::Export, &app.name, None),
        },
        "spec": { "parentRefs": [parent], "hostnames": [route.host], "rules": split_by_match(&rule) },
    });
    remove_unset(&mut object);
    Some(object)
}

/// Returns a rule for each match, because a rule that replaces a prefix may have only one.
fn split_by_match(rule: &Value) -> Value {
    let with_match = |single: &Value| {
        let mut rule = rule.clone();
        rule["matches"] = json!([single]);
        rule
    };
    rule["matches"].as_array().into_iter().flatten().map(with_match).collect()
}

/// Returns whether the route may serve requests without the omitted keys.
fn list_omitted_keys(route: &Route, omit: &mut impl FnMut(&str, &str)) -> bool {
    let Route {
        conditions,
        action,
        sticky,
        tls,
        policies,
        name: _,
        host: _,
        path: _,
        to: _,
        timeout: _,
        rewrite: _,
        attached_to: _,
    } = route;
    let Policies {
        allow,
        deny,
        cors,
        auth,
        rates,
        concurrency,
        max_body,
        compress,
        resilience,
        shared: _,
        request_headers: _,
        response_headers: _,
    } = policies;
    let optional = set_keys([
        ("compress", *compress),
        ("concurrency", concurrency.is_some()),
        ("cors", cors.is_some()),
        ("max_body", max_body.is_some()),
        ("rate", !rates.is_empty()),
        ("sticky", sticky.is_some()),
    ]);
    for key in optional.chain(resilience_keys(resilience)) {
        omit(key, "use a policy of your Gateway");
    }
    if tls.is_some() {
        omit("tls", "give the Gateway an HTTPS listener with a certificate for the host");
    }
    if matches!(action, RouteAction::Redirect(redirect) if redirect.status > 302) {
        omit(
            "redirect.status",
            "not every Gateway has it, so 308 becomes 301, and others become 302",
        );
    }
    let essential = Vec::from_iter(set_keys([
        ("aggregate", matches!(action, RouteAction::Aggregate(_))),
        ("allow", !allow.is_empty()),
        ("auth", auth.is_some()),
        ("deny", !deny.is_empty()),
        ("methods", conditions.methods.iter().any(|method| !HTTP_METHODS.contains(&&**method))),
        ("respond", matches!(action, RouteAction::Respond(_))),
    ]));
    for key in &essential {
        omit(
            key,
            "the route fails every request; replace the key with a feature of your Gateway, then add backendRefs",
        );
    }
    essential.is_empty()
}

fn fits_grpc_route(app: &App, route: &Route) -> bool {
    let mut ports =
        route.to.iter().filter_map(|target| find_port(app, &target.service, &target.port));
    let segments = path_segments(route).count();
    route.action == RouteAction::Forward
        && ports.all(|(_, port)| port.protocol == Protocol::Grpc)
        && (route.rewrite == Rewrite::default() && route.timeout == ROUTE_TIMEOUT)
        && (route.conditions.methods.is_empty() && route.conditions.query.is_empty())
        && (segments == 2 || segments < 2 && !route.conditions.exact)
}

fn path_segments(route: &Route) -> impl Iterator<Item = &str> {
    route.path.split('/').filter(|segment| !segment.is_empty())
}

fn grpc_matches(route: &Route) -> Value {
    let mut segments = path_segments(route);
    let method =
        segments.next().map(|service| json!({ "service": service, "method": segments.next() }));
    json!([{ "method": method, "headers": pairs(&route.conditions.headers) }])
}

fn http_matches(route: &Route) -> Value {
    let RouteConditions { exact, methods, headers, query } = &route.conditions;
    let path = match (&route.action, route.path.split_once('{')) {
        // The Gateway API has no captures.
        (RouteAction::Aggregate(_), Some((prefix, _))) => {
            json!({ "type": "PathPrefix", "value": prefix })
        }
        _ => json!({ "type": if *exact { "Exact" } else { "PathPrefix" }, "value": route.path }),
    };
    let with_method = |method: Option<&String>| {
        let method = method.filter(|method| HTTP_METHODS.contains(&method.as_str()));
        json!({ "path": path, "method": method, "headers": pairs(headers), "queryParams": pairs(query) })
    };
    if methods.is_empty() {
        json!([with_method(None)])
    } else {
        methods.iter().map(Some).map(with_method).collect()
    }
}

fn backends(app: &App, route: &Route) -> Value {
    let backends = route.to.iter().filter_map(|target| {
        let (service, port) = find_port(app, &target.service, &target.port)?;
        Some(json!({ "name": service.name, "port": service.static_port(port), "weight": target.weight }))
    });
    backends.collect()
}

fn filters(route: &Route) -> Value {
    let Rewrite { host, prefix, path } = &route.rewrite;
    let path = match (prefix, path) {
        (Some(prefix), _) if !route.conditions.exact => {
            Some(json!({ "type": "ReplacePrefixMatch", "replacePrefixMatch": prefix }))
        }
        (Some(path), _) | (None, Some(path)) => {
            Some(json!({ "type": "ReplaceFullPath", "replaceFullPath": path }))
        }
        (None, None) => None,
    };
    let target = match &route.action {
        RouteAction::Redirect(redirect) => json!({ "type": "RequestRedirect", "requestRedirect": {
            "scheme": redirect.scheme,
            "hostname": redirect.host,
            "port": redirect.port,
            "path": path,
            "statusCode": if matches!(redirect.status, 301 | 308) { 301 } else { 302 },
        } }),
        _ if route.rewrite == Rewrite::default() => Value::Null,
        _ => json!({ "type": "URLRewrite", "urlRewrite": { "hostname": host, "path": path } }),
    };
    let modifier = |kind: &str, field: &str, changes: &HeaderChanges| {
        let HeaderChanges { set, add, remove } = changes;
        (*changes != HeaderChanges::default())
            .then(|| json!({ "type": kind, field: { "set": pairs(set), "add": pairs(add), "remove": remove } }))
    };
    json!([
        modifier("RequestHeaderModifier", "requestHeaderModifier", &route.policies.request_headers),
        modifier(
            "ResponseHeaderModifier",
            "responseHeaderModifier",
            &route.policies.response_headers
        ),
        target,
    ])
}

fn pairs(values: &BTreeMap<String, String>) -> Value {
    values.iter().map(|(name, value)| json!({ "name": name, "value": value })).collect()
}
