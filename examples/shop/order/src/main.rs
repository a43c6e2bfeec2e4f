//! The shop's web page and public API. The service is stateless: Synod runs each checkout as a
//! saga, and stores each order as a stream of events.
//!
//! - `GET /`: the page
//! - `GET /api/goods`: the catalog
//! - `POST /api/login`: returns a customer's token
//! - `POST /api/orders`: places an order, once per `Idempotency-Key`, and returns it
//! - `GET /api/orders`: the latest orders, newest first
//! - `GET /api/orders/{id}`: one order
//! - `POST /sagas`: receives the end of a saga from Synod

mod checkout;
mod login;
mod order;

use std::io;
use std::process::ExitCode;

use axum::extract::{Path, State};
use axum::middleware::map_response;
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use http::{HeaderMap, Method, StatusCode, header};
use serde_json::Value;
use shop_chassis::{JsonClient, ProblemResponse, exit, serve};

use crate::checkout::{CheckoutClient, CheckoutInput, CheckoutSaga};
use crate::order::{CatalogItem, Order, OrderRequest};

#[tokio::main]
async fn main() -> ExitCode {
    exit(run().await)
}

async fn run() -> io::Result<()> {
    let shop = ShopState {
        url: std::env::var("SHOP_URL").unwrap_or_default(),
        checkout: CheckoutClient(JsonClient::synod()?),
        order_list: JsonClient::from_env("LIST_URL")?,
        stock: JsonClient::from_env("STOCK_URL")?,
    };
    let version = std::env::var("VERSION").unwrap_or_else(|_| "stable".into());
    // Each response carries the version, which makes a traffic split visible.
    let with_version = map_response(move |response: Response| {
        let with_version = ([("shop-version", version.clone())], response);
        async move { with_version }
    });
    serve(router(shop).layer(with_version)).await
}

#[derive(Clone)]
struct ShopState {
    /// The shop's public URL.
    url: String,
    checkout: CheckoutClient,
    /// The read model of all orders.
    order_list: JsonClient,
    stock: JsonClient,
}

fn router(shop: ShopState) -> Router {
    Router::new()
        .route("/", get(|| async { Html(include_str!("page.html")) }))
        .route("/api/goods", get(list_goods))
        .route("/api/login", post(login::log_in))
        .route("/api/orders", get(latest_orders).post(place_order))
        .route("/api/orders/{id}", get(get_order))
        .route("/sagas", post(on_saga_end))
        .with_state(shop)
}

async fn list_goods(
    State(shop): State<ShopState>,
) -> Result<Json<Vec<CatalogItem>>, ProblemResponse> {
    Ok(Json(shop.stock.call(Method::GET, "/goods", Value::Null).await?))
}

async fn place_order(
    State(shop): State<ShopState>,
    headers: HeaderMap,
    Json(request): Json<OrderRequest>,
) -> Result<impl IntoResponse, ProblemResponse> {
    let invalid = |reason| ProblemResponse::new(StatusCode::UNPROCESSABLE_ENTITY, reason);
    request.validate().map_err(invalid)?;
    let Json(goods) = list_goods(State(shop.clone())).await?;
    let total_cents = request.total_cents(&goods).map_err(invalid)?;
    // The gateway sets this header from the token. Local callers that bypass the route have none.
    let customer = headers.get("synod-consumer").and_then(|name| name.to_str().ok());
    let input = CheckoutInput { customer: customer.map(str::to_owned), total_cents, request };
    let order = shop.checkout.place(headers.get("idempotency-key"), &input).await?;
    let location = format!("{}/api/orders/{}", shop.url, order.id);
    Ok((StatusCode::CREATED, [(header::LOCATION, location)], Json(order)))
}

async fn latest_orders(State(shop): State<ShopState>) -> Result<Json<Value>, ProblemResponse> {
    Ok(Json(shop.order_list.call(Method::GET, "/orders", Value::Null).await?))
}

async fn get_order(
    State(shop): State<ShopState>,
    Path(id): Path<String>,
) -> Result<Json<Order>, ProblemResponse> {
    let found = shop.checkout.load(&id).await?;
    found
        .map(Json)
        .ok_or_else(|| ProblemResponse::new(StatusCode::NOT_FOUND, format!("no order {id}")))
}

/// Stores the order, even if the buyer's request or the instance that handled it has failed.
async fn on_saga_end(
    State(shop): State<ShopState>,
    Json(saga): Json<CheckoutSaga>,
) -> Result<StatusCode, ProblemResponse> {
    shop.checkout.record(saga).await?;
    Ok(StatusCode::NO_CONTENT)
}
