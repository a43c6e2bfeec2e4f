//! Decides whether the gateway answers a request itself, or which cluster receives it.

use http::request::Parts;
use http::{HeaderValue, Response};
use synod_routing::{ErrorCause, HttpRoute, RejectionKind, RouteError, RouteRequest};

use crate::admission::{Admission, AdmissionOutcome, unavailable};
use crate::downstream::{Downstream, GATEWAY};
use crate::policy_chain::preflight_method;
use crate::request_state::RequestState;
use crate::reserved_headers::ReservedHeaders;
use crate::response_body::ResponseContent;
use crate::response_policies::ResponsePolicies;
use crate::route_match::RouteMatch;
use crate::sanitize::{add_forwarding_headers, parse_host};
use crate::snapshot::ConfigSnapshot;
use crate::spans::RequestInfo;
use crate::{index_page, public};

pub(crate) enum Destination {
    Cluster(RouteMatch),
    Gateway(Box<Response<ResponseContent>>),
}

/// Routes a sanitized request and applies its route's policies, which may change `parts` and `host`.
pub(crate) async fn dispatch(
    downstream: &Downstream,
    parts: &mut Parts,
    host: &mut HeaderValue,
    state: &mut RequestState,
    info: &RequestInfo,
) -> Result<Destination, ErrorCause> {
    if downstream.is_public
        && let Some(response) = public::intercept(downstream, parts, host)
    {
        return Ok(Destination::Gateway(Box::new(response)));
    }
    let snapshot = downstream.proxy.snapshot.load_full();
    let route = match find_route(&snapshot, &downstream.listener, parts, host) {
        Ok(route) => route,
        Err(error) => {
            if let Some(response) = public::internal_health(downstream, parts) {
                return Ok(Destination::Gateway(Box::new(response)));
            }
            let cause = routing_failure(error, state, downstream);
            let page = index_page::serve_as_fallback(cause, parts, host, state, downstream)?;
            return Ok(Destination::Gateway(Box::new(page)));
        }
    };
    let runtime = snapshot.routes.get(route.index);
    // Services pass identity on to each other through their own addresses.
    let identity = runtime
        .identity_headers
        .as_ref()
        .filter(|_| !route.name.is_empty() || &*downstream.listener == GATEWAY);
    if identity.is_some() || downstream.is_public {
        let reserved =
            ReservedHeaders { identity: identity.cloned(), is_public: downstream.is_public };
        reserved.strip(&mut parts.headers);
        state.progress.reserve_trailers(reserved);
    }
    add_forwarding_headers(&mut parts.headers, &downstream.peer_header, downstream.scheme(), host);
    let sticky_key = match &runtime.chain {
        None => None,
        Some(Err(reason)) => {
            state.counters = Some(downstream.proxy.traffic.route_counters(&route.app, &route.name));
            return Err(unavailable(route, reason));
        }
        Some(Ok(chain)) => {
            state.counters = Some(chain.counters.clone());
            let policies = ResponsePolicies::new(chain, &route.spec.policies, &parts.headers);
            let (response, upload) = (state.policies.insert(Box::new(policies)), &state.progress);
            let admission = Admission { downstream, route, chain, parts, host, upload, response };
            match admission.run(info).await? {
                AdmissionOutcome::Forward { sticky_key } => sticky_key,
                AdmissionOutcome::Respond(response) => return Ok(Destination::Gateway(response)),
            }
        }
    };
    RouteMatch::new(&snapshot, route, sticky_key, &downstream.proxy).map(Destination::Cluster)
}

/// A preflight goes to the route of the request that it announces, if that route handles CORS.
fn find_route<'a>(
    snapshot: &'a ConfigSnapshot,
    listener: &str,
    parts: &Parts,
    host: &HeaderValue,
) -> Result<&'a HttpRoute, RouteError> {
    let host = parse_host(host)?;
    let request = RouteRequest {
        method: parts.method.as_str(),
        host: host.name(),
        path: parts.uri.path(),
        query: parts.uri.query(),
        headers: &parts.headers,
    };
    if let Some(method) = preflight_method(parts)
        && let Ok(route) = snapshot.resolve(listener, &RouteRequest { method, ..request })
        && route.spec.policies.cors.is_some()
    {
        return Ok(route);
    }
    snapshot.resolve(listener, &request)
}

/// Attributes the request to the route that `error` names, and hides that name from the public.
#[cold]
fn routing_failure(
    error: RouteError,
    state: &mut RequestState,
    downstream: &Downstream,
) -> ErrorCause {
    if let RouteError::Protected { route } | RouteError::Unavailable { route, .. } = &error
        && let Some((app, name)) = route.split_once('/')
    {
        state.counters = Some(downstream.proxy.traffic.route_counters(app, name));
    }
    if downstream.is_public && matches!(error, RouteError::Protected { .. }) {
        return RejectionKind::Forbidden.because("another route protects this path").into();
    }
    error.into()
}
