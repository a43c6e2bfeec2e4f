//! What the lab's seeds do not show: formats, exact rules, and behaviour that is neither unsafe nor stuck
//! when it is wrong.

mod cluster;
mod codec;
mod fixtures;
mod journal;
mod ledger;
mod replies;
mod roster;
mod views;
