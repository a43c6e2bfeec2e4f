//! Decides whether the gateway answers a request itself, or which cluster receives it.

use http::request::Parts;
use http::{HeaderValue, Response};
use synod_routing::{ErrorCause, HttpRoute, RejectionKind, RouteError, RouteRequest};

use crate::admission::{Admission, AdmissionOutcome, unavailable};
use crate::downstream::{Downstream, GATEWAY};
use crate::mesh::{MeshPass, PROOF};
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
        .filter(|_| !route.is_service_route() || &*downstream.listener == GATEWAY);
    state.mesh = enter_mesh(downstream, parts, route)?;
    let is_meshed = state.mesh.as_ref().is_some_and(|pass| pass.has_identity());
    if identity.is_some() || downstream.is_public || is_meshed {
        let (identity, is_public) = (identity.cloned(), downstream.is_public);
        let reserved = ReservedHeaders { identity, is_public, is_meshed };
        reserved.strip(&mut parts.headers);
        state.progress.reserve_trailers(reserved);
    }
    state.mesh.iter().for_each(|pass| pass.set_header(&mut parts.headers));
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
    let matched = RouteMatch::new(&snapshot, route, sticky_key, &downstream.proxy)?;
    if let Some(pass) = &mut state.mesh {
        pass.admit(matched.upstream(), Some((&parts.method, parts.uri.path())))?;
    }
    Ok(Destination::Cluster(matched))
}

/// Identifies the caller, and checks that it may use the route.
fn enter_mesh(
    downstream: &Downstream,
    parts: &mut Parts,
    route: &HttpRoute,
) -> Result<Option<Box<MeshPass>>, ErrorCause> {
    let proxy = &downstream.proxy;
    let proof = parts.headers.remove(PROOF);
    let proof = proof
        .filter(|_| !downstream.is_public && proxy.mesh.table.load().apps.contains_key(&route.app));
    let proven = proof.and_then(|proof| proxy.options.caller_key.verify(&proof));
    let caller = downstream.caller.as_ref().or(proven.as_ref());
    let name = (!route.is_service_route()).then_some(&*route.name);
    let pass = MeshPass::enter(&proxy.mesh, caller, &route.app, name)?;
    // A denied caller must not use up the limits of an attached route, or get its response.
    if let Some((pass, port)) = pass.as_ref().zip(route.spec.attached_to.as_ref()) {
        pass.check_attached(&route.app, port, &parts.method, parts.uri.path())?;
    }
    Ok(pass)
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
