//! A cluster's nodes and data slots.

use std::fs::File;

use anyhow::Result;
use http::{Method, Request};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use synod_api::{
    DataChange, DataSlotList, DataTargetParams, NodeChange, NodeList, NodeRemovalParams,
    NodeSummary,
};
use synod_http_client::ClientBody;
use synod_jobs::DataSlot;

use super::{ResponseFuture, with_query};
use crate::{AdminClient, percent_encode};

impl AdminClient {
    pub fn list_nodes(&self) -> ResponseFuture<'_, NodeList> {
        self.fetch("/v1/nodes".into())
    }

    pub fn show_node(&self, name: &str) -> ResponseFuture<'_, NodeSummary> {
        self.fetch(node_path(name))
    }

    pub fn change_node(&self, name: &str, change: &NodeChange) -> ResponseFuture<'_, NodeSummary> {
        self.with_body(Method::POST, node_path(name), change)
    }

    pub fn remove_node(&self, name: &str, force: bool) -> ResponseFuture<'_, NodeSummary> {
        self.without_body(
            Method::DELETE,
            with_query(&node_path(name), &NodeRemovalParams { force }),
        )
    }

    pub fn list_data_slots(&self) -> ResponseFuture<'_, DataSlotList> {
        self.fetch("/v1/data".into())
    }

    pub async fn export_data(&self, slot: &DataSlot) -> Result<Incoming> {
        Ok(self.get_raw(&slot_path(slot)).await?.into_body())
    }

    pub async fn import_data(
        &self,
        slot: &DataSlot,
        to: Option<String>,
        mut archive: File,
    ) -> Result<DataChange> {
        let path = with_query(&slot_path(slot), &DataTargetParams { to });
        let body =
            ClientBody::written_by(move |output| std::io::copy(&mut archive, output).map(drop));
        self.transfer(Request::put(path).body(body)?).await
    }

    pub async fn move_data(&self, slot: &DataSlot, to: &str) -> Result<DataChange> {
        let path =
            with_query(&(slot_path(slot) + "/move"), &DataTargetParams { to: Some(to.into()) });
        self.transfer(Request::post(path).body(ClientBody::empty())?).await
    }

    pub fn release_data(&self, slot: &DataSlot) -> ResponseFuture<'_, DataChange> {
        self.without_body(Method::DELETE, slot_path(slot))
    }

    /// Sends a request without a timeout.
    async fn transfer(&self, request: Request<ClientBody>) -> Result<DataChange> {
        let response = Self::check_status(self.request(request).await?).await?;
        Ok(serde_json::from_slice(&response.collect().await?.to_bytes())?)
    }
}

fn node_path(name: &str) -> String {
    format!("/v1/nodes/{}", percent_encode(name))
}

fn slot_path(DataSlot { app, service, slot }: &DataSlot) -> String {
    format!("/v1/data/{}/{}/{slot}", percent_encode(app), percent_encode(service))
}
