//! A member of the store: threads and files around the replica.
//!
//! Nothing is decided here. The core thread owns the [`Replica`](synod_replica::Replica): it takes
//! what handles ask and what the disk reports, steps, and carries out what comes of it. Two writer
//! threads execute disk operations in order, one the log's and one the snapshots'. Everything waits
//! in one mailbox, so the order in which the replica sees things is the order in which they
//! happened.
//!
//! ```text
//! MemberStore ──requests──▶ core thread ──disk jobs──▶ writer threads
//!      ▲                     │      ▲                      │
//!      └──answers, batches───┘      └──────completions─────┘
//! ```
//!
//! Other members are reached through `synod_net`, whose thread also decodes what they send. A message
//! that says that something is durable waits for the log's writer thread, and no other does. What only
//! the leader can do, any member has it do.
//!
//! An I/O error stops the member for good: what the disk holds is known only once a restart has
//! read it. Handles then answer [`Stopped`](synod_store::Error::Stopped) with the reason, which
//! names the file.

mod addresses;
mod backup;
mod bootstrap;
mod clock;
mod cluster;
mod combiner;
mod core_thread;
mod directory;
mod disk_job;
mod divergence;
mod divergence_state;
mod error;
mod flight;
#[doc(hidden)]
pub mod fuzzing;
mod inbound;
mod inspect;
mod join;
mod key_reuse;
mod leader;
mod leader_rpc;
mod member;
mod membership;
mod metrics;
mod outbox;
pub mod party;
mod raft;
mod readdress;
mod restore;
mod roster;
mod roster_sync;
mod rpc;
mod salvage;
mod slow_writes;
mod store;
mod sync;
mod threads;
mod topic;
mod url;
mod view;
mod watch_forwarder;
mod watch_registry;
mod writer;

pub use bootstrap::{ClusterBootstrap, InitialCluster, InitialClusterError, PeerAddresses};
pub use cluster::MemberCluster;
pub use inspect::{DirectoryInspection, identity, inspect};
pub use join::{JoinClusterError, JoinRequest, join, query_cluster_id};
pub use member::{Member, MemberOptions, OpenMemberError, PeerNetworkOptions};
pub use readdress::{MemberAddress, ReaddressError, readdress};
pub use restore::{REVISIONS_SKIPPED, RestoreError, read_backup, restore};
pub use roster::{native_urls, range as roster_range};
pub use roster_sync::MemberAnnouncement;
pub use salvage::{SalvageDirectoryError, reachable_voters, salvage};
pub use store::MemberStore;
pub use synod_keyspace::FEATURE_LEVEL;
pub use synod_replica::{
    Backup, BackupError, RecoveryReport, SalvageReport, SalvagedBackup, StoreIdentity,
};
pub use url::{check_url, host_and_port, is_same_address, split_url};
