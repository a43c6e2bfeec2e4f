//! Runs the health checks of services that registered through Consul's API.
