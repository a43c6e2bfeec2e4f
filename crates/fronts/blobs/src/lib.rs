//! Stores and distributes a cluster's images and artifacts.
//!
//! `synod up` uploads [blobs](synod_images::Blob) to one [`BlobServer`], which copies them to a
//! majority before the app is applied. Each node's [`ProgramFetcher`] downloads those that its
//! instances need. Blobs never enter the replicated log.

mod directory;
mod fetcher;
mod routes;
mod server;
mod transfer;

pub use fetcher::{ProgramFetcher, RegistryPull};
pub use server::BlobServer;
pub use transfer::file_body;
