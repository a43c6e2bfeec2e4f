//! The filter expressions of Consul's API.
