//! The data plane: a gateway in a process of its own, which the daemon steers over a socket.
//!
//! It follows the store as a client and holds the listeners. A daemon that dies changes nothing for
//! connections, and the next one finds what runs by the socket. The daemon keeps copies of the listeners:
//! while the data plane is away, new connections wait in the system's queue, and its successor takes
//! them from there.

mod channel;
mod control;
mod fallback;
mod hang_detector;
mod message;
mod process;
mod recent_traffic;

pub use control::{ControlConnection, DataPlaneView};
pub use fallback::FallbackProxy;
pub use message::DataPlaneSetup;
pub use process::{DaemonLiveness, DaemonRestarter, DataPlane, DataPlaneError};
pub use recent_traffic::{RecentTraffic, SLICE_US};
