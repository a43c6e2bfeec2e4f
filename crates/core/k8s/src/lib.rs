//! Renders apps as Kubernetes objects.

mod check;
mod export;
mod installation;
mod kind;
mod mesh;
mod mesh_provider;
pub mod names;
mod part;
mod problems;
mod render;
mod shape;

pub use check::{Unsupported, check};
pub use export::{ExportOptions, ExportedApp, export};
pub use installation::{INSTALLATION_KEY, Installation};
pub use kind::ObjectKind;
pub use mesh::render_mesh;
pub use mesh_provider::MeshProvider;
pub use part::ServicePart;
pub use problems::{PodProblem, PodProblems, ProblemFinder};
pub use render::{
    RenderError, SecretValue, ServiceValues, render_routes, render_service, service_environment,
    service_urls,
};
pub use shape::{port_numbers, uses_gateway, workload_kind};
