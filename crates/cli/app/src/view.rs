//! Renders the status of apps. Tables and JSON share the same rows.

mod instances;
mod layout;
mod live;
mod rows;

pub(crate) use instances::{
    REMOTE_URL_HINT, format_links, format_urls, instance_table, instance_table_with_nodes,
    live_table,
};
pub(crate) use live::LiveDisplay;
pub(crate) use rows::{AppRow, InstanceRow, PendingServices, PsView};
