//! The data plane: a gateway in its own process, which the daemon controls over a unix socket.
//!
//! The data plane watches the store as a client and owns the listeners. Connections survive a
//! daemon crash, and the next daemon finds the data plane through its socket. The daemon keeps
//! copies of the listeners, so while the data plane is down, new connections wait in the listen
//! backlog for its successor.

mod channel;
mod control;
mod credential_feed;
mod fallback;
mod hang_detector;
mod message;
mod process;
mod recent_traffic;

pub use control::{ControlConnection, DataPlaneView};
pub use credential_feed::CredentialPublisher;
pub use fallback::FallbackProxy;
pub use message::DataPlaneSetup;
pub use process::{ControlSocket, DaemonLiveness, DaemonRestarter, DataPlane, DataPlaneError};
pub use recent_traffic::{RecentTraffic, SLICE_US};
