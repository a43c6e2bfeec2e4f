//! The web console, which shows the state of apps and the causes of their problems.
//!
//! A page consists of a template, a handler that queries the lower layers, and a route in
//! `pages.rs`. All rendering happens on the server. `live.rs` re-renders an open page when it may
//! have changed, and the browser patches its document. Pages therefore need no code of their own
//! for live updates, and the console is idle while no page is open.
//!
//! `access.rs` authenticates requests. docs/debug/console.md is the user guide.
//!
//! A PBFT store has no daemon, so `quorum.rs` serves its page separately.

mod access;
mod actions;
mod assets;
mod backlog;
mod buckets;
mod call_graph;
mod call_node;
mod causes;
mod chart;
mod console;
mod diagnosis_cache;
mod display;
mod error;
mod frame;
mod front;
mod grants;
mod history;
mod html;
mod layout;
mod link;
mod live;
mod log_stream;
mod mask;
mod mesh_graph;
mod mesh_mark;
mod pages;
mod plot;
mod prose;
mod quorum;
mod relay;
mod section;
mod series;
mod traffic;
mod versions;
mod window;
mod znode_tree;

pub use console::{Console, ConsoleDeps, DiagnoseFn, MemberReport, MemberReportsFn, WatchReport};
pub use front::ConsoleFront;
pub use quorum::QuorumConsole;
pub use relay::{ConsoleRelay, RelayFn};
