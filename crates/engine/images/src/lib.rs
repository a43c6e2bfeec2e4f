//! The local store of images, layers and artifacts.
//!
//! | path | contents |
//! |---|---|
//! | `manifests/`, `configs/` | documents, by digest. An image exists once its manifest does |
//! | `layers/`, `sizes/` | layers in the form that overlayfs mounts, and their sizes, by diff id |
//! | `artifacts/` | unpacked artifacts, by the digest of their archive |
//! | `tags/` | one file for each name |
//! | `downloads/`, `tmp/` | unfinished work |
//!
//! Everything is synced and then renamed into place, so readers need no lock. Writers share a
//! lock, which pruning takes exclusively. All functions block.

mod artifact;
mod blob;
mod download;
mod error;
mod helper;
mod load;
mod prune;
mod repack;
mod store;
mod stream;
#[cfg(test)]
mod tests;
mod unpack;
mod writer;

pub use blob::Blob;
pub use download::Download;
pub use error::ImageError;
pub use helper::{HELPER_COMMAND, helper_main, pack_data, remove_tree, unpack_data};
pub use load::LoadedImage;
pub use prune::{ImagePruner, PruneReport, TaggedImages};
pub use store::{ImageStore, StoredImage};
pub use writer::ImageWriter;
