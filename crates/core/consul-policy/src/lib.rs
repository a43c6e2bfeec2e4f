//! Consul's ACL rules, and the decisions that follow from them.
