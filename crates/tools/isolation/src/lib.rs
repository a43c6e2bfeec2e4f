//! Keeps the app that `synod rehearse` or `synod test` starts apart from the real app.

mod containers;
mod copy;
mod mesh;
mod paths;
mod real_app;
mod references;
pub mod sandbox;

use synod_datadir::DataDir;
use synod_spec::{App, Template};

pub use containers::{image_store, protect_binds, share_images};
pub use copy::{DataCopy, temporary_directory};
pub use mesh::{admit_fault_proxies, admit_test_command};
pub use paths::{is_allowed, resolve};
pub use real_app::RealApp;
pub use references::check_references;

/// Makes `synod` commands that the app's services run use the daemon of `data_dir`.
pub fn set_daemon(app: &mut App, data_dir: &DataDir) {
    let path = Template::literal(&data_dir.path().to_string_lossy());
    for service in app.services.values_mut() {
        service.env.entry("SYNOD_DATA_DIR".to_owned()).or_insert_with(|| path.clone());
    }
}
