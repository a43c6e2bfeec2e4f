//! The commands that start, stop, test and inspect apps.

mod cause_json;
pub mod check;
pub mod console;
pub mod daemon;
pub mod down;
pub mod exec;
mod follow;
mod guest;
mod heir;
pub mod init;
mod lost_data;
mod needs;
mod patience;
pub mod proxy;
pub mod ps;
pub mod rehearse;
pub mod relay;
pub mod restart;
pub mod sandbox;
pub mod services;
mod surroundings;
pub mod test;
pub mod up;
mod view;
mod wait;
pub mod why;
