//! Runs a container with runc or crun.
//!
//! A shim starts a [`Container`] and supervises its process 1 as a child. All mounts are in the
//! shim's private mount namespace, so they end with it. `docs/internals/containers.md` describes
//! the steps.

mod bundle;
mod container;
mod exec;
mod init;
mod mounts;
mod rootfs;
mod runtime;
mod spec;
mod support;
mod volume;

use std::io;
use std::path::Path;
use std::process::ExitCode;

pub use container::Container;
pub use exec::exec_command;
pub use spec::{
    ContainerMount, ContainerNetwork, ContainerRoot, ContainerSpec, HIDDEN_DIRECTORIES, MountKind,
};
pub use support::{find_runtime, missing_programs, missing_support};

/// The hidden subcommand that runs [`helper_main`].
pub const HELPER_COMMAND: &str = "container-helper";

/// The writable layer, in the instance's directory.
const LAYER_DIRECTORY: &str = "layer";
/// The mount point, in the instance's directory, of a tmpfs with the bundle and the runtime's state.
const BUNDLE_DIRECTORY: &str = "bundle";

/// Runs the work that needs a process of its own. Must be called before any thread is started.
#[must_use]
pub fn helper_main() -> ExitCode {
    let args = std::env::args_os().skip(2).map(|arg| arg.to_string_lossy().into_owned());
    match Vec::from_iter(args).as_slice() {
        [verb] if verb == "--check" => support::check_main(),
        [verb, shim, command @ ..] if verb == "exec" && !command.is_empty() => {
            exec::main(shim, command)
        }
        _ => ExitCode::from(2),
    }
}

/// Removes the writable layer that a lost shim left in an instance's directory, if any. Blocks.
pub fn clean_up(instance_directory: &Path) -> io::Result<()> {
    synod_images::remove_tree(&instance_directory.join(LAYER_DIRECTORY))
}

/// Returns a function that adds the failed action to an error.
fn cannot<E: std::fmt::Display>(action: impl std::fmt::Display) -> impl FnOnce(E) -> io::Error {
    move |error| io::Error::other(format!("cannot {action}: {error}"))
}
