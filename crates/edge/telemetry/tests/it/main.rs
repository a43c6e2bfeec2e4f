//! Telemetry through its public API, on real files.

mod bounds;
mod directory;
mod finding;
mod paging;
mod showing;
mod surveying;
mod world;
