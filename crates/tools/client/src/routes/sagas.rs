//! An app's sagas. A saga is returned as the JSON of a [`synod_sagas::SagaView`], which `--output json` prints.

use anyhow::{Context, Result};
use http::Method;
use serde_json::value::RawValue;
use synod_api::{SagaDecision, SagaDecisionDetails, SagaList, SagaListParams, SagaWaitParams};
use synod_sagas::{RestoredReport, SagaView};

use super::{AppClient, ResponseFuture, with_query};
use crate::percent_encode;

impl<'a> AppClient<'a> {
    pub fn list_sagas(self, params: &SagaListParams) -> ResponseFuture<'a, SagaList> {
        let path = with_query(&self.path("/sagas"), params);
        self.client.fetch(path)
    }

    pub fn show_saga(self, id: &str, wait: Option<String>) -> ResponseFuture<'a, Box<RawValue>> {
        let path = with_query(
            &self.path(&format!("/sagas/{}", percent_encode(id))),
            &SagaWaitParams { wait },
        );
        self.client.fetch(path)
    }

    pub fn start_saga(self, name: &str, input: &RawValue) -> ResponseFuture<'a, Box<RawValue>> {
        let path = self.path(&format!("/sagas/{}", percent_encode(name)));
        self.client.with_body(Method::POST, path, input)
    }

    pub fn decide_saga(
        self,
        id: &str,
        decision: SagaDecision,
        details: &SagaDecisionDetails,
    ) -> ResponseFuture<'a, Box<RawValue>> {
        let path = self.path(&format!("/sagas/{}/{decision}", percent_encode(id)));
        self.client.with_body(Method::POST, path, details)
    }

    /// Applies a decision to all sagas that were restored from a backup. The daemon accepts only
    /// retry, undo and give-up.
    pub fn decide_restored_sagas(
        self,
        decision: SagaDecision,
    ) -> ResponseFuture<'a, RestoredReport> {
        let path = self.path(&format!("/restored-sagas/{decision}"));
        self.client.without_body(Method::POST, path)
    }

    /// Lists and decodes the sagas in one state.
    pub fn list_sagas_in_state(
        self,
        state: &str,
        limit: usize,
    ) -> ResponseFuture<'a, Vec<SagaView>> {
        let params =
            SagaListParams { state: Some(state.to_owned()), saga: None, limit: Some(limit) };
        Box::pin(async move {
            self.list_sagas(&params).await?.sagas.iter().map(|saga| decode_saga(saga)).collect()
        })
    }
}

pub fn decode_saga(json: &RawValue) -> Result<SagaView> {
    serde_json::from_slice(json.get().as_bytes()).context("failed to parse the saga")
}
