//! Renders the status of apps. Tables and JSON share the same rows.

mod gateway;
mod instances;
mod layout;
mod live;
mod rows;

pub(crate) use gateway::{gateway_addresses, remote_url_hint};
pub(crate) use instances::{
    format_links, format_urls, instance_table, instance_table_with_nodes, live_table,
};
pub(crate) use live::LiveDisplay;
pub(crate) use rows::{AppRow, InstanceRow, PendingServices, PsView};
