//! The commands that start, stop, test and inspect apps.

mod app_watcher;
mod caller_env;
mod cause_json;
pub mod check;
mod child_command;
mod config_sources;
pub mod console;
pub mod daemon;
pub mod down;
pub mod exec;
pub mod init;
mod lost_data;
mod needs;
pub mod proxy;
pub mod ps;
pub mod rehearse;
pub mod relay;
pub mod restart;
pub mod sandbox;
mod secret_sources;
pub mod services;
mod source_file;
pub mod test;
pub mod up;
mod view;
mod watchdog;
pub mod why;
