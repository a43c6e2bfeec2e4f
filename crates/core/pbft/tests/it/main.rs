//! Tests for properties that the simulator does not check: formats, exact rules, and behaviour that
//! affects neither safety nor liveness.

mod cluster;
mod codec;
mod fixtures;
mod journal;
mod ledger;
mod replies;
mod roster;
mod views;
