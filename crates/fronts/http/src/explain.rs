//! Explains how the gateway would route a request.

use axum::extract::State;
use synod_api::{ExplainRequest, RouteExplanation};
use synod_proxy::GatewayRoutes;
use synod_rest::{Json, JsonBody, Problem, ProblemKind};
use synod_routing::RouteExplainer;

use crate::api::AdminApi;

pub(crate) async fn route(
    State(api): State<AdminApi>,
    JsonBody(request): JsonBody<ExplainRequest>,
) -> Result<Json<RouteExplanation>, Problem> {
    let daemon = api.daemon_info();
    let routes = GatewayRoutes::read(&api.deps().store, &daemon.node).await?;
    let traffic = api.request_stats();
    let explainer = RouteExplainer {
        config: &routes.config,
        loopback_port: daemon.gateway_port,
        public_listeners: &daemon.gateway_listen,
        rejections: &|route, policy| traffic.rejections(route, policy),
    };
    let explanation = explainer.explain(&request);
    explanation.map(Json).map_err(|error| Problem::new(ProblemKind::InvalidBody, error.to_string()))
}
