//! Tests of the catalog on an in-memory store.

mod addresses;
mod external;
mod limits;
mod model;
mod registry_copy;
mod support;
