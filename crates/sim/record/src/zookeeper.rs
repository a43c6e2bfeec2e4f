//! The calls of ZooKeeper clients, and what those clients observe.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_base::Time;
use synod_znode::SessionId;
use synod_zookeeper::wire::{Request, Response, ResponseHeader, WatchEvent};

/// A ZooKeeper client starts each call without waiting for the previous one, and never repeats one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ZooKeeperCall {
    /// Closes the session, and then tries to create an ephemeral node in it.
    Close,
    /// Joins the queue for the one lock.
    Lock,
    Read {
        path: String,
        kind: ZnodeRead,
        watch: bool,
        after_sync: bool,
    },
    /// Abandons the connection without closing it, and resumes the session after a pause.
    Reconnect {
        after_us: u64,
    },
    Unlock,
    /// Adds a persistent recursive watch.
    WatchTree {
        path: String,
    },
    /// Several operations are a multi.
    Write(Vec<ZnodeWrite>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ZnodeRead {
    Children,
    Data,
    Exists,
}

/// The client chooses the data, which identifies the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ZnodeWrite {
    Check { path: String, version: i32 },
    Create { path: String, is_ephemeral: bool, is_sequential: bool },
    Delete { path: String, version: i32 },
    Set { path: String, version: i32 },
}

/// An event at a ZooKeeper client. `sent_at` is the time at which the member sent the packet.
#[derive(Clone, Copy, Debug)]
pub enum ZooKeeperObservation<'a> {
    /// A handshake succeeded. The client has given up the requests of its earlier connections.
    Connected {
        session: SessionId,
        timeout: Duration,
        sent_at: Time,
    },
    Event(&'a WatchEvent),
    /// A handshake reported that the session has ended.
    Expired {
        session: SessionId,
    },
    /// The client acquired the lock, or gave it up.
    Lock {
        is_held: bool,
    },
    /// The response to the oldest request in flight arrived.
    Response {
        header: ResponseHeader,
        response: &'a Response,
        sent_at: Time,
    },
    Sent(&'a Request),
}
