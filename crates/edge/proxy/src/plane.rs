//! The data plane: a gateway in a process of its own, which the daemon steers over a socket.
//!
//! It follows the store as a client and holds the listeners. A daemon that dies changes nothing for
//! connections, and the next one finds what runs by the socket. The daemon keeps copies of the listeners:
//! while the data plane is away, new connections wait in the system's queue, and its successor takes
//! them from there.

mod lately;
mod line;
mod message;
mod process;
mod pulse;
mod stand_in;
mod steering;

pub use lately::{Lately, SLICE_US};
pub use message::Setup;
pub use process::{Absence, Plane, PlaneError, Reviver};
pub use stand_in::StandIn;
pub use steering::{Steering, View};
