//! Compares two versions of a route.

use synod_spec::{Policies, Resilience, Route, RouteAction, RouteConditions};

/// Returns the manifest keys in which the routes differ.
pub(super) fn changed_fields(old: &Route, new: &Route) -> Vec<String> {
    // Destructured exhaustively, so that a new field must be handled here.
    let Route {
        name: _,
        host,
        path,
        to,
        timeout,
        conditions,
        action,
        rewrite,
        sticky,
        tls,
        policies,
        attached_to,
    } = old;
    let RouteConditions { exact, methods, headers, query } = conditions;
    let mut fields = vec![
        ("for", *attached_to != new.attached_to),
        ("host", *host != new.host),
        ("path", *path != new.path),
        ("exact", *exact != new.conditions.exact),
        ("methods", *methods != new.conditions.methods),
        ("headers", *headers != new.conditions.headers),
        ("query", *query != new.conditions.query),
        ("to", *to != new.to),
    ];
    let action_keys = [action, &new.action].into_iter().filter_map(action_key);
    fields.extend(action_keys.map(|key| (key, *action != new.action)));
    fields.dedup();
    fields.extend([
        ("timeout", *timeout != new.timeout),
        ("rewrite", *rewrite != new.rewrite),
        ("sticky", *sticky != new.sticky),
        ("tls", *tls != new.tls),
    ]);
    fields.extend(compare_policies(policies, &new.policies));
    fields.iter().filter(|(_, differs)| *differs).map(|(key, _)| (*key).to_owned()).collect()
}

fn action_key(action: &RouteAction) -> Option<&'static str> {
    match action {
        RouteAction::Aggregate(_) => Some("aggregate"),
        RouteAction::Forward => None,
        RouteAction::Redirect(_) => Some("redirect"),
        RouteAction::Respond(_) => Some("respond"),
        RouteAction::Tcp { .. } => Some("tcp"),
    }
}

fn compare_policies(old: &Policies, new: &Policies) -> Vec<(&'static str, bool)> {
    let Policies {
        shared,
        allow,
        deny,
        cors,
        auth,
        rates,
        concurrency,
        max_body,
        request_headers,
        response_headers,
        compress,
        resilience: Resilience { retry, deadline, breaker, balance },
    } = old;
    vec![
        ("policy", *shared != new.shared),
        ("allow", *allow != new.allow),
        ("deny", *deny != new.deny),
        ("cors", *cors != new.cors),
        ("auth", *auth != new.auth),
        ("rate", *rates != new.rates),
        ("concurrency", *concurrency != new.concurrency),
        ("max_body", *max_body != new.max_body),
        ("request_headers", *request_headers != new.request_headers),
        ("response_headers", *response_headers != new.response_headers),
        ("compress", *compress != new.compress),
        ("retry", *retry != new.resilience.retry),
        ("deadline", *deadline != new.resilience.deadline),
        ("breaker", *breaker != new.resilience.breaker),
        ("balance", *balance != new.resilience.balance),
    ]
}
