//! Tests of the admin API over real sockets, with an in-memory store.

mod app_front;
mod apps;
mod cluster;
mod events;
mod fixture;
mod logs;
mod mesh;
mod metrics;
mod openapi;
mod released;
mod requests;
mod sagas;
mod services;
mod sockets;
mod subscriptions;
mod traces;
