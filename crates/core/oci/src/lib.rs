//! OCI formats: image references, manifests, configurations and runtime bundles.
//!
//! The parsers also read Docker's variants of the formats, and ignore unknown fields.

pub mod bundle;
mod config;
mod digest;
mod json;
mod manifest;
mod platform;
mod reference;

pub use config::{HealthCommand, Healthcheck, ImageConfig};
pub use digest::{Digest, DigestError};
pub use json::FormatError;
pub use manifest::{Descriptor, ImageIndex, ImageManifest, ManifestDocument, media_type};
pub use platform::{Platform, PlatformError};
pub use reference::{DOCKER_HUB, ImageReference, ReferenceError};
