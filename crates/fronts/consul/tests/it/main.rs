//! Tests Consul's API over HTTP, on a single member.

mod acl;
mod agent;
mod catalog;
mod fixture;
mod kv;
mod permissions;
mod requests;
