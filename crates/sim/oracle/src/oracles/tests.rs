//! Feeds each oracle valid and invalid histories. It must report only the invalid ones.

mod clients;
mod harness;
mod lease_ids;
mod members;
mod memberships;
mod spans;
mod steps;
