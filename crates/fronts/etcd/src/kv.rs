//! etcd's KV service, with one file per method.

mod compact;
mod delete_range;
mod put;
mod range;
mod range_stream;
mod txn;
