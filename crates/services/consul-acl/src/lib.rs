//! Consul's ACL tokens and policies.
