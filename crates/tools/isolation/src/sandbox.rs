//! The namespaces in which the daemon, services and command of a rehearsal or test run.
//!
//! The copy is mounted over the real `data`, and the real app's other directories are hidden. This
//! prevents accidents. It does not confine a hostile program.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::env;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use rustix::mount::{MountFlags, mount_remount};
use synod_spec::App;
use synod_sys::namespace::{Namespaces, NetworkMode};

use crate::{DataCopy, RealApp, is_allowed, resolve};

/// Database clients without a host connect to sockets here, which a network namespace does not hide.
const SOCKET_DIRS: [&str; 3] = ["/run/mysqld", "/run/postgresql", "/run/redis"];

/// Returns the reason if this user cannot create the namespaces.
pub fn unavailable_reason(network: NetworkMode) -> Result<Option<String>> {
    let probe = Command::new(env::current_exe()?)
        .args(["probe-sandbox", "--color", "never", "--data-dir", "/"])
        .args((network == NetworkMode::Private).then_some("--network"))
        .output()
        .context("cannot check for namespaces")?;
    let reason = String::from_utf8_lossy(&probe.stderr);
    Ok((!probe.status.success()).then(|| reason.trim().trim_start_matches("error: ").to_owned()))
}

/// Returns the paths that must stay visible in the sandbox.
pub fn required_paths(app: &App) -> Result<Vec<PathBuf>> {
    let mut needed = vec![env::current_exe()?, env::current_dir()?, resolve(&env::temp_dir())];
    needed.extend(app.services.values().map(|service| resolve(&service.dir)));
    Ok(needed)
}

/// Returns the real app's directories that have no copy and contain none of the [`required_paths`].
pub fn hidden_directories(
    real: &RealApp,
    app: &App,
    copy: &DataCopy,
    allow_list: &[String],
) -> Result<BTreeSet<PathBuf>> {
    let needed = required_paths(app)?;
    let copied = copy.directories();
    let is_hidden = |dir: &&PathBuf| {
        dir.is_dir()
            && !copied.iter().any(|copied| dir.starts_with(copied))
            && !needed.iter().any(|path| path.starts_with(dir))
            && !is_allowed(dir, allow_list)
    };
    Ok(real.data_dirs.iter().chain(&real.daemon_dirs).filter(is_hidden).cloned().collect())
}

pub struct Sandbox {
    namespaces: Namespaces,
    working_dir: PathBuf,
    /// The real directories over which a copy is mounted.
    mount_points: RefCell<Vec<PathBuf>>,
}

impl Sandbox {
    /// Moves this process, which must have one thread, into the sandbox. The image store `images`
    /// stays visible.
    pub fn enter(
        app: &App,
        network: NetworkMode,
        hidden: &BTreeSet<PathBuf>,
        images: Option<&Path>,
    ) -> Result<Self> {
        if app.services.values().any(|service| service.container.is_some()) {
            // Shims could not get the subordinate ids from inside another user namespace.
            synod_sys::user_namespace::enter()?;
        }
        let namespaces = Namespaces::enter(network)
            .context("cannot create the sandbox; --sandbox off runs without it")?;
        // The lazy filter skips directories whose parent has just been hidden.
        for dir in hidden.iter().filter(|dir| dir.is_dir()) {
            let result = match images.filter(|images| images.starts_with(dir)) {
                Some(images) => hide_except(&namespaces, dir, images),
                None => namespaces.hide(dir),
            };
            result.with_context(|| hide_error_message(dir))?;
        }
        if network == NetworkMode::Private {
            for dir in SOCKET_DIRS.map(Path::new).into_iter().filter(|dir| dir.is_dir()) {
                namespaces.mount_scratch(dir).with_context(|| hide_error_message(dir))?;
            }
        }
        Ok(Self { namespaces, working_dir: env::current_dir()?, mount_points: RefCell::default() })
    }

    /// Resets the copy, and mounts it over the real directories. No service may be running.
    pub fn reset(&self, copy: &DataCopy) -> Result<()> {
        for real in self.mount_points.take() {
            let unmounted = self.namespaces.unmount(&real);
            unmounted.with_context(|| format!("cannot unmount {}", real.display()))?;
        }
        copy.reset()?;
        self.mount_copy(copy)
    }

    /// Mounts the copy over the real directories.
    pub fn mount_copy(&self, copy: &DataCopy) -> Result<()> {
        for (real, working) in copy.copies().filter(|(real, _)| real.is_dir()) {
            self.namespaces.bind(&working, real).with_context(|| hide_error_message(real))?;
            self.mount_points.borrow_mut().push(real.to_owned());
            // Enter the working directory again, or it would still refer to the real directory
            // under the new mount.
            if self.working_dir.starts_with(real) {
                env::set_current_dir(&self.working_dir)?;
            }
        }
        Ok(())
    }
}

fn hide_except(namespaces: &Namespaces, dir: &Path, visible: &Path) -> io::Result<()> {
    let handle = File::open(visible)?;
    namespaces.mount_scratch(dir)?;
    fs::create_dir_all(visible)?;
    namespaces.bind(format!("/proc/self/fd/{}", handle.as_raw_fd()).as_ref(), visible)?;
    Ok(mount_remount(dir, MountFlags::BIND | MountFlags::RDONLY, "")?)
}

fn hide_error_message(dir: &Path) -> String {
    format!("cannot hide {} in the sandbox; --sandbox off hides nothing", dir.display())
}
