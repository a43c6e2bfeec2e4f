//! The commands for events, sagas, logs and traces.

pub mod event;
pub mod logs;
pub mod projection;
pub mod saga;
pub mod subscription;
mod target_app;
pub mod top;
pub mod trace;
