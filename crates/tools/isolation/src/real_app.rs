//! The real app's directories, builds and ports, which a copy must not use.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::Result;
use synod_agent::{offline, variable_name};
use synod_client::AdminClient;
use synod_client::manifest::applied;
use synod_datadir::DataDir;
use synod_manifest::ManifestOptions;
use synod_operation::{Failure, FailureKind};
use synod_spec::{App, Service};

use crate::resolve;

pub struct RealApp {
    /// The data directories in which the app may run: the command's, the shell's and the default
    /// one.
    pub(crate) daemon_dirs: BTreeSet<PathBuf>,
    /// The app's resolved `data` directories, which a profile may have replaced in the copy.
    pub data_dirs: BTreeSet<PathBuf>,
    /// The services of the running app, as they were applied.
    running_services: Vec<Service>,
}

impl RealApp {
    /// Finds the app of which `copy` is a copy. Starts no daemon.
    pub async fn find(copy: &App, data_dir: &DataDir) -> Result<Self> {
        let from_env = std::env::var_os("SYNOD_DATA_DIR").map(PathBuf::from);
        let others = [from_env, None].into_iter().filter_map(|dir| DataDir::resolve(dir).ok());
        let daemon_dirs: BTreeSet<PathBuf> =
            others.chain([data_dir.clone()]).map(|dir| resolve(dir.path())).collect();
        let default_app = without_profile(&copy.path, data_dir);
        let mut running = Vec::new();
        for dir in &daemon_dirs {
            // Skip an unreadable directory, which belongs to another user.
            if offline::is_running(dir, &copy.name).unwrap_or(false) {
                let client = AdminClient::new(&DataDir::resolve(Some(dir.clone()))?.socket());
                let app = if client.is_up().await {
                    applied(&client, &copy.name, &copy.path).await
                } else {
                    default_app.clone()
                };
                running.extend(app.into_iter().flat_map(|app| app.services.into_values()));
            }
        }
        let services = default_app.iter().flat_map(|app| app.services.values()).chain(&running);
        let declared = services.flat_map(Service::directories);
        let data = declared.flat_map(|dir| with_rebuilds(&dir)).map(|dir| resolve(&dir)).collect();
        Ok(Self { daemon_dirs, data_dirs: data, running_services: running })
    }

    /// Fails if a build of `copy` could replace a program of the running app with another one.
    pub fn check_builds(&self, copy: &App, allow_list: &[String]) -> Result<()> {
        for service in copy.services.values() {
            let Some(build) = &service.build else { continue };
            let (dir, name) = (resolve(&service.dir), &service.name);
            let in_same_dir: Vec<&Service> =
                self.running_services.iter().filter(|real| resolve(&real.dir) == dir).collect();
            let mut builds = in_same_dir.iter().filter_map(|real| real.build.as_ref());
            if in_same_dir.is_empty()
                || builds.any(|real| real.command == build.command)
                || allow_list.contains(&format!("{name}.build"))
            {
                continue;
            }
            let message = format!(
                "service.{name}.build differs from the running app's, and could replace its \
                 programs in {}; nothing was built. Run `synod down {}` first, or pass --allow \
                 {name}.build if the build writes to other files",
                dir.display(),
                copy.name
            );
            return Err(Failure::new(FailureKind::Denied, message).into());
        }
        Ok(())
    }

    /// Removes the published ports of `copy` that are taken. Returns a warning for each.
    pub fn unpublish_taken_ports(&self, copy: &mut App) -> Vec<String> {
        let real_ports = self.running_services.iter().flat_map(|service| &service.ports);
        let real: Vec<_> = real_ports.flat_map(|port| &port.publish).collect();
        let mut warnings = Vec::new();
        for (name, service) in &mut copy.services {
            for port in &mut service.ports {
                let taken = port.publish.extract_if(.., |address| {
                    real.contains(&&*address) || is_in_use(address.port())
                });
                warnings.extend(taken.map(|address| {
                    format!(
                        "warning: {address} is in use, so requests to it do not reach the copy's \
                     {name}; use ${}_URL",
                        variable_name(name)
                    )
                }));
            }
        }
        warnings
    }

    /// Fails if a fixed port of `copy` belongs to another process, which would get the copy's requests.
    pub fn check_ports(&self, copy: &App, allow_list: &[String]) -> Result<()> {
        // Check the real services' fixed ports too, because such a port is free while its service
        // restarts.
        let real_ports: BTreeSet<u16> =
            self.running_services.iter().flat_map(Service::fixed_host_ports).collect();
        let is_taken = |port: &u16| real_ports.contains(port) || is_in_use(*port);
        for service in copy.services.values() {
            let Some(port) = service.fixed_host_ports().find(is_taken) else { continue };
            let name = &service.name;
            if allow_list.contains(&format!("{name}.ports")) {
                continue;
            }
            let message = format!(
                "service.{name}: port {port} is in use, so requests to it would reach another process; \
                 nothing was started. Free the port, set it to \"auto\" in a profile, or pass --allow \
                 {name}.ports if the real service is stopped"
            );
            return Err(Failure::new(FailureKind::Failed, message).into());
        }
        Ok(())
    }
}

/// Returns the app as a plain `synod up` would start it, if the manifest is valid without a
/// profile.
fn without_profile(manifest: &Path, data_dir: &DataDir) -> Option<App> {
    let text = synod_manifest::decode_text(&fs::read(manifest).ok()?).ok()?;
    let options = ManifestOptions {
        daemon_dir: Some(data_dir.path().to_owned()),
        ..ManifestOptions::default()
    };
    synod_manifest::parse(&text, &resolve(manifest), &options).ok()
}

fn is_in_use(port: u16) -> bool {
    synod_sys::port::check(port).is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
}

/// Returns `dir`, and the numbered directories that rebuilds have created beside it.
fn with_rebuilds(dir: &Path) -> Vec<PathBuf> {
    let is_rebuild = |path: &PathBuf| {
        let number = path.extension().and_then(|number| number.to_str()?.parse::<u32>().ok());
        number.is_some() && path.with_extension("") == dir
    };
    let entries = dir.parent().and_then(|parent| fs::read_dir(parent).ok());
    let siblings = entries.into_iter().flatten().flatten().map(|entry| entry.path());
    siblings.filter(is_rebuild).chain([dir.to_owned()]).collect()
}
