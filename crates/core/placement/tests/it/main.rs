//! Tests `reconcile` against a simple model of jobs, agents and time.

mod app;
mod app_convergence;
mod convergence;
mod model;
mod order;
mod rebuilding;
mod rolling;
mod scenarios;
