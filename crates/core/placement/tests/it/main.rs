//! Tests `reconcile` against a simple model of jobs, agents and time.

mod app;
mod app_convergence;
mod convergence;
mod local_restart;
mod model;
mod order;
mod rebuilding;
mod rolling;
mod scenarios;
