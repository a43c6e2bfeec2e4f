//! Consul's ACL rules, and the decisions that follow from them.

mod authorizer;
mod rules;
mod syntax;
#[cfg(test)]
mod tests;

pub use authorizer::{Access, Authorizer, PermissionDenied};
pub use rules::{Resource, Rules};
pub use syntax::RulesError;
