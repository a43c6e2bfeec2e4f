//! The catalog of nodes, services and checks that Consul's API and DNS serve.
