//! The stock service, which tracks goods and reservations.
//!
//! - `GET /goods`: lists the goods that have a price, by stock-keeping unit
//! - `PUT /goods/{sku}`: sets a good; with `If-None-Match: *`, only if it does not exist
//! - `POST /reservations`: reserves all lines of an order for a saga, or none
//! - `POST /reservations/undo`: releases the reservation
//! - `POST /reload`: reads the prices again, as SIGHUP does
//!
//! Every change is an event in Synod's `stock` stream. Replaying the events yields the inventory.

mod inventory;
mod prices;

use std::io;
use std::process::ExitCode;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::routing::{get, post, put};
use axum::{Json, Router};
use http::{HeaderMap, StatusCode, header};
use serde::Deserialize;
use serde_json::{Value, json};
use shop_chassis::{CallError, JsonClient, ProblemResponse, SagaId, StreamClient, exit, serve};
use tokio::sync::{Mutex, MutexGuard};

use crate::inventory::{Inventory, ReservationLine, StockEvent, StockItem};
use crate::prices::PriceList;

const STREAM: &str = "stock";

#[tokio::main]
async fn main() -> ExitCode {
    exit(run().await)
}

async fn run() -> io::Result<()> {
    let streams = StreamClient(JsonClient::synod()?);
    let prices = PriceList::watch()?;
    serve(router(StockState { streams, inventory: Arc::default(), prices })).await
}

#[derive(Clone)]
struct StockState {
    streams: StreamClient,
    inventory: Arc<Mutex<Inventory>>,
    prices: PriceList,
}

impl StockState {
    /// Applies new events and returns the current inventory.
    async fn inventory(&self) -> Result<MutexGuard<'_, Inventory>, CallError> {
        let mut inventory = self.inventory.lock().await;
        let events = self.streams.read(STREAM, inventory.revision).await?;
        events.into_iter().for_each(|event| inventory.apply(event));
        Ok(inventory)
    }

    /// Appends the event that `decide` returns, if any. Decides again if another instance appended
    /// first.
    async fn update(
        &self,
        decide: impl Fn(&Inventory) -> Result<Option<StockEvent>, ProblemResponse>,
    ) -> Result<(), ProblemResponse> {
        loop {
            let inventory = self.inventory().await?;
            let Some(event) = decide(&inventory)? else { return Ok(()) };
            let event = (format!("{STREAM}-{}", inventory.revision + 1), event);
            match self.streams.append(STREAM, Some(inventory.revision), &[event]).await {
                Err(CallError::Refused { status: StatusCode::CONFLICT, .. }) => {}
                Err(error) => return Err(error.into()),
                Ok(_) => return Ok(()),
            }
        }
    }
}

fn router(stock: StockState) -> Router {
    Router::new()
        .route("/goods", get(list))
        .route("/goods/{sku}", put(set))
        .route("/reservations", post(reserve))
        .route("/reservations/undo", post(release))
        .route("/reload", post(reload))
        .with_state(stock)
}

async fn list(State(stock): State<StockState>) -> Result<Json<Value>, ProblemResponse> {
    let inventory = stock.inventory().await?;
    let prices = stock.prices.current();
    let goods = inventory.goods.iter().filter_map(|(sku, good)| {
        let StockItem { title, quantity } = good;
        let price_cents = prices.get(sku)?;
        Some(
            json!({ "sku": sku, "title": title, "price_cents": price_cents, "quantity": quantity }),
        )
    });
    Ok(Json(goods.collect()))
}

async fn reload(State(stock): State<StockState>) -> Result<StatusCode, ProblemResponse> {
    stock.prices.reload()?;
    Ok(StatusCode::NO_CONTENT)
}

async fn set(
    State(stock): State<StockState>,
    Path(sku): Path<String>,
    headers: HeaderMap,
    Json(good): Json<StockItem>,
) -> Result<StatusCode, ProblemResponse> {
    let only_if_absent = headers.get(header::IF_NONE_MATCH).is_some_and(|tag| tag == "*");
    let set = |inventory: &Inventory| {
        if only_if_absent && inventory.goods.contains_key(&sku) {
            let detail = format!("{sku} already exists");
            return Err(ProblemResponse::new(StatusCode::PRECONDITION_FAILED, detail));
        }
        Ok(Some(StockEvent::Set { sku: sku.clone(), good: good.clone() }))
    };
    stock.update(set).await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize)]
struct ReserveRequest {
    input: ReserveInput,
}

#[derive(Deserialize)]
struct ReserveInput {
    lines: Vec<ReservationLine>,
}

async fn reserve(
    State(stock): State<StockState>,
    SagaId(saga): SagaId,
    Json(ReserveRequest { input: ReserveInput { lines } }): Json<ReserveRequest>,
) -> Result<StatusCode, ProblemResponse> {
    let refused = |reason| ProblemResponse::new(StatusCode::CONFLICT, reason);
    stock.update(|inventory| inventory.reserve(&saga, &lines).map_err(refused)).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn release(
    State(stock): State<StockState>,
    SagaId(saga): SagaId,
) -> Result<StatusCode, ProblemResponse> {
    stock.update(|inventory| Ok(inventory.release(&saga))).await?;
    Ok(StatusCode::NO_CONTENT)
}
