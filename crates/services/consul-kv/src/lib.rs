//! Consul's keys, transactions, sessions and locks.
