//! A remote Synod as a body of the store's port: the native client and its protocol.
//!
//! [`RemoteStore`] speaks to one member at a time, over one connection on which any number of calls are
//! under way. When the connection breaks, or its member loses the cluster, the next endpoint is tried
//! and everything goes on there: reads are repeated, writes are sent again under the same number and
//! done once, watches continue behind the last revision that was delivered. Only where none of that
//! can decide does a caller hear [`Unknown`](synod_store::Error::Unknown).
//!
//! ```no_run
//! # async fn example() -> Result<(), synod_store::Error> {
//! use synod_remote::{Options, Remote};
//! use synod_store::{Op, Put, SYNOD, Store, Txn};
//!
//! let store = Remote::connect(Options::new(["127.0.0.1:7979"])).await?;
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
