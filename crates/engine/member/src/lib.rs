//! A store member: the threads and files that drive a replica.
//!
//! The [`Replica`](synod_replica::Replica) makes all decisions. The core thread feeds it requests
//! and disk completions, and executes its outputs. Two writer threads run disk operations in order,
//! one for the log and one for snapshots. All inputs pass through one mailbox, so the replica sees
//! them in the order in which they happened.
//!
//! ```text
//! MemberStore ──requests──▶ core thread ──disk jobs──▶ writer threads
//!      ▲                     │      ▲                      │
//!      └─responses, batches──┘      └──────completions─────┘
//! ```
//!
//! Peers are reached through `synod_net`, whose thread also decodes their messages. Only messages
//! that promise durability wait for the log writer. Any member forwards leader-only requests to the
//! leader.
//!
//! An I/O error stops the member permanently, because the disk's contents are unknown until a
//! restart reads them. Handles then return [`Stopped`](synod_store::Error::Stopped) with a reason
//! that names the file.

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
pub mod pbft;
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
