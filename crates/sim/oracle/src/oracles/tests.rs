//! Each oracle is shown a good story and a bad one: it must object to the bad one, and to nothing
//! else.

mod clients;
mod harness;
mod lease_ids;
mod members;
mod memberships;
mod spans;
mod steps;
