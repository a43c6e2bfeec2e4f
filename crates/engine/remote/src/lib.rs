//! The native client and its protocol.
//!
//! [`RemoteStore`] implements the `Store` trait over one multiplexed connection to one member. If
//! the connection breaks or the member loses its cluster, the client fails over to the next
//! endpoint: reads are retried, writes are resent with the same sequence number and applied once,
//! and watches resume after the last delivered revision. Only if the outcome still cannot be
//! determined does a call fail with [`Unknown`](synod_store::Error::Unknown).
//!
//! ```no_run
//! # async fn example() -> Result<(), synod_store::Error> {
//! use synod_remote::{RemoteOptions, RemoteStore};
//! use synod_store::{Op, Put, SYNOD, Store, Txn};
//!
//! let store = RemoteStore::connect(RemoteOptions::new(["127.0.0.1:7979"])).await?;
//! store.txn(Txn::new(vec![Op::Put(Put::new(SYNOD, "key", "value"))])).await?;
//! # Ok(())
//! # }
//! ```

extern crate alloc;

pub mod dial;
mod link;
mod multiplexer;
mod options;
mod pump;
mod remote;
pub mod wire;

pub use options::{RemoteOptions, RemoteSecurity};
pub use remote::RemoteStore;
