//! The commands for events, sagas, logs and traces.

mod app_client;
pub mod event;
pub mod logs;
pub mod projection;
pub mod saga;
pub mod subscription;
pub mod top;
pub mod trace;
