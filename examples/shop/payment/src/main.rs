//! The payment service. It calls no bank: the card number decides the result, as with the test
//! cards of real payment providers.
//!
//! - `POST /charges`: charges a card for a saga
//! - `POST /refunds`: refunds the charge
//! - `GET /receipts/{receipt}`: checks the signature of a charge's receipt
//!
//! Each payment is a stream in Synod, and a charge must be its first event. A repeated charge
//! therefore takes the money only once, and a charge that arrives after its refund takes none.

mod receipt;

use std::process::ExitCode;

use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use shop_chassis::{JsonClient, ProblemResponse, SagaId, StreamClient, exit, log, serve};

const DECLINED_CARD_SUFFIX: &str = "0002";

#[tokio::main]
async fn main() -> ExitCode {
    exit(match JsonClient::synod() {
        Ok(synod) => serve(router(StreamClient(synod))).await,
        Err(error) => Err(error),
    })
}

fn router(payments: StreamClient) -> Router {
    let router = Router::new().route("/charges", post(charge)).route("/refunds", post(refund));
    router.route("/receipts/{receipt}", get(check_receipt)).with_state(payments)
}

#[derive(Serialize)]
#[serde(tag = "type", content = "data")]
enum PaymentEvent {
    #[serde(rename = "payment.taken")]
    Taken { cents: u64 },
    #[serde(rename = "payment.returned")]
    Returned,
}

#[derive(Deserialize)]
struct ChargeRequest {
    input: ChargeInput,
}

#[derive(Deserialize)]
struct ChargeInput {
    card: String,
    total_cents: u64,
}

async fn charge(
    State(payments): State<StreamClient>,
    SagaId(saga): SagaId,
    Json(ChargeRequest { input: ChargeInput { card, total_cents } }): Json<ChargeRequest>,
) -> Result<Json<Value>, ProblemResponse> {
    // Never log the card number.
    let fields = json!({ "saga": saga, "cents": total_cents });
    if let Err(reason) = check_card(&card) {
        log::info("declined", fields);
        return Err(ProblemResponse::new(StatusCode::PAYMENT_REQUIRED, reason));
    }
    let taken = (format!("{saga}/taken"), PaymentEvent::Taken { cents: total_cents });
    let position = payments.append(&format!("payment-{saga}"), Some(0), &[taken]).await?;
    log::info("paid", fields);
    let id = format!("P{position}");
    Ok(Json(json!({ "id": id, "receipt": receipt::sign(&id)? })))
}

async fn check_receipt(Path(receipt): Path<String>) -> Result<Json<Value>, ProblemResponse> {
    Ok(Json(json!({ "valid": receipt::is_valid(&receipt)? })))
}

async fn refund(
    State(payments): State<StreamClient>,
    SagaId(saga): SagaId,
) -> Result<StatusCode, ProblemResponse> {
    let returned = (format!("{saga}/returned"), PaymentEvent::Returned);
    payments.append(&format!("payment-{saga}"), None, &[returned]).await?;
    log::info("refunded", json!({ "saga": saga }));
    Ok(StatusCode::NO_CONTENT)
}

fn check_card(card: &str) -> Result<(), &'static str> {
    let digits: String = card.chars().filter(char::is_ascii_digit).collect();
    if !(12..=19).contains(&digits.len()) {
        return Err("invalid card number");
    }
    if digits.ends_with(DECLINED_CARD_SUFFIX) {
        return Err("the card was declined");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::check_card;

    #[test]
    fn checks_card_number() {
        assert_eq!(check_card("4242 4242 4242 4242"), Ok(()));
        assert_eq!(check_card("4000 0000 0000 0002"), Err("the card was declined"));
        assert_eq!(check_card("0002"), Err("invalid card number"));
        assert!(check_card("").is_err());
    }
}
