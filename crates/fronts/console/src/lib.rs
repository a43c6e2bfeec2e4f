//! The console: pages that show what apps do, and why.
//!
//! A page is a template, a function that asks the services below, and a route; `pages.rs` lists them. The server
//! renders all of it. `live.rs` renders an open page again when it may have changed, and the browser brings its
//! document up to date. So no page has code of its own to be live, and a console that nobody looks at does nothing.
//!
//! `access.rs` says who is let in. docs/console.md is the user's page, and says how a page is added.
//!
//! No daemon runs on a PBFT store, so `quorum.rs` serves that store's page by itself.

mod access;
mod actions;
mod assets;
mod call_graph;
mod causes;
mod chart;
mod console;
mod diagnosis_cache;
mod display;
mod error;
mod frame;
mod front;
mod grants;
mod layout;
mod link;
mod live;
mod log_stream;
mod mask;
mod pages;
mod plot;
mod prose;
mod quorum;
mod section;
mod series;
mod settings;
mod traffic;
mod versions;
mod window;

pub use console::{Console, ConsoleDeps, DiagnoseFn, MemberReport, MemberReportsFn, WatchReport};
pub use front::ConsoleFront;
pub use quorum::QuorumConsole;
