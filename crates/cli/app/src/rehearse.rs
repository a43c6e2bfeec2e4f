//! `synod rehearse`: injects faults into a copy of the user's app.

mod command_line;
mod live_data;
mod load;
mod retries;
mod runner;
mod scratch_dir;
mod search;
mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use synod_agent::SuppliedEnvironment;
use synod_build::builds;
use synod_cli_session::manifest_file::{self, ManifestArgs};
use synod_cli_session::{CliSession, block_on};
use synod_datadir::StoreChoice;
use synod_images::ImageWriter;
use synod_isolation::sandbox::{self, Sandbox};
use synod_isolation::{DataCopy, RealApp};
use synod_operation::{Failure, FailureKind, Interrupts};
use synod_rehearsal::app::files::UserFiles;
use synod_rehearsal::{CallFault, external_addresses};
use synod_spec::App;
use synod_sys::namespace::NetworkMode;
use synod_term::{Exit, OutputFormat};

use crate::caller_env;
use crate::sandbox::RehearsalSandboxMode;
use load::LoadSource;
use runner::SeedRunner;
use scratch_dir::ScratchDir;
use search::SeedSearch;
use values::RehearsalValues;

/// The profile that applies unless `--profile` is given.
const DEFAULT_PROFILE: &str = "rehearse";

/// Inject faults into a copy of an app, and report what breaks.
///
/// Runs LOAD against the copy while it kills processes, delays and repeats requests, and drops
/// responses, as in `synod rehearse app.toml -- python3 load.py`.
#[derive(Debug, Args)]
pub struct RehearseArgs {
    #[command(flatten)]
    manifest: ManifestArgs,

    /// Allow what would otherwise fail the rehearsal: the external address in the variable NAME,
    /// changes to the file or directory NAME, another build than the running app's (SERVICE.build),
    /// one of its fixed ports (SERVICE.ports), stuck sagas (saga.NAME) or dead letters
    /// (subscription.NAME); may be repeated
    #[arg(long, value_name = "NAME")]
    allow: Vec<String>,

    /// The isolation of the copy, if the kernel permits namespaces
    #[arg(long, value_enum, default_value_t, value_name = "MODE")]
    sandbox: RehearsalSandboxMode,

    /// Stop the running app's services while their data is copied, then start them again
    #[arg(long)]
    stop: bool,

    /// Inject only these faults: cut, delay, kill-called, kill-caller, kill-daemon,
    /// kill-data-plane, kill-member, lose-answer, send-twice [default: all]
    #[arg(long, value_name = "FAULT,...", value_delimiter = ',')]
    faults: Vec<CallFault>,

    /// Inject faults only into calls to this service or route
    #[arg(long, value_name = "NAME")]
    only: Option<String>,

    /// Never kill this service, for example because it keeps its state in memory; may be repeated
    #[arg(long, value_name = "SERVICE")]
    spare: Vec<String>,

    /// Keep the copy in a cluster of this many members (2 to 9), and kill members too
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(2..=9))]
    members: Option<u8>,

    /// Run only this seed, or with --minutes start at this seed [default: seeds from 1 until every
    /// fault has been injected]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,

    /// Run further seeds for this many minutes, or until a seed finds a problem
    #[arg(long, value_name = "M")]
    minutes: Option<u32>,

    /// The time to wait for the app to become ready, and after the load for sagas and deliveries to
    /// finish
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = humantime::parse_duration)]
    wait: Duration,

    /// The output format of the report
    #[arg(long, value_enum, default_value_t)]
    output: OutputFormat,

    /// The command that exercises the app and fails if a result is wrong. Its environment has
    /// NAME_URL for every service, and SYNOD_URL and SYNOD_TOKEN for events [default: the
    /// manifest's task `load`]
    #[arg(last = true, value_name = "LOAD")]
    load: Vec<String>,
}

/// An app that is built and whose data is copied, so that seeds can run without touching the real
/// app.
struct PreparedApp {
    scratch: ScratchDir,
    app: App,
    load: LoadSource,
    caller_env: SuppliedEnvironment,
    values: RehearsalValues,
    spared_targets: BTreeSet<String>,
    data_copy: DataCopy,
    /// The network of the sandbox, if there is a sandbox.
    network: Option<NetworkMode>,
    hidden_dirs: BTreeSet<PathBuf>,
    /// The directories that the running app uses.
    live_dirs: Vec<PathBuf>,
    _image_lock: Option<ImageWriter>,
}

pub fn run(session: &CliSession, args: &RehearseArgs) -> Result<Exit> {
    let faults = select_faults(args)?;
    let (prepared, mut interrupts) = block_on(prepare(session, args))?;
    let PreparedApp {
        scratch,
        app,
        load,
        caller_env,
        values,
        spared_targets,
        data_copy,
        network,
        hidden_dirs,
        live_dirs,
        ..
    } = &prepared;
    let images = synod_isolation::image_store(app, &session.data_dir);
    let images = images.as_deref();
    // Enter the sandbox between the two `block_on` calls, because only a single-threaded process
    // can create a user namespace.
    let sandbox =
        network.map(|network| Sandbox::enter(app, network, hidden_dirs, images)).transpose()?;
    let mut allow_list = args.allow.clone();
    let mut unwatched_dirs = vec![session.data_dir.path().to_owned(), scratch.path().to_owned()];
    if sandbox.is_some() {
        // Inside the sandbox, the real data paths resolve to the copy, so the app may write to
        // them.
        for (real, _) in data_copy.copies().filter(|(real, _)| real.is_dir()) {
            allow_list.push(real.to_string_lossy().into_owned());
            unwatched_dirs.push(real.to_owned());
        }
    } else {
        for directory in live_dirs {
            session.terminal.info(&format!(
                "warning: the running app uses {}, so the rehearsal cannot watch it for changes",
                directory.display()
            ));
            unwatched_dirs.push(directory.clone());
        }
    }
    let runner = SeedRunner {
        scratch,
        copy: data_copy,
        sandbox: sandbox.as_ref(),
        images,
        app,
        caller_env,
        values,
        allow_list: &allow_list,
        files: &UserFiles::new(app, &unwatched_dirs, &allow_list),
        load,
        spared_targets,
        wait_timeout: args.wait,
        store: args.members.map_or(StoreChoice::Embedded, StoreChoice::Members),
    };
    let search = SeedSearch { session, args, faults: &faults, runner: &runner };
    let outcome = block_on(search.run(&mut interrupts));
    // If the sandbox breaks the app, it fails to start or fails without faults. Both end as an
    // error, so suggest another mode.
    if outcome.is_err() && sandbox.is_some() {
        session.terminal.error(
            "note: the copy ran in a sandbox. If it needs the machine's network, pass --sandbox \
             files; if it needs sudo or the real app's directories, pass --sandbox off",
        );
    }
    outcome
}

/// Rejects an app that cannot be isolated; otherwise builds it and copies its data.
async fn prepare(session: &CliSession, args: &RehearseArgs) -> Result<(PreparedApp, Interrupts)> {
    // Install the handler before creating anything that needs cleanup.
    let mut interrupts = Interrupts::new()?;
    let scratch = ScratchDir::new(session)?;
    let mut manifest = args.manifest.clone();
    if manifest.profile.is_none()
        && manifest_file::profiles(&manifest)?.iter().any(|name| name == DEFAULT_PROFILE)
    {
        manifest.profile = Some(DEFAULT_PROFILE.to_owned());
    }
    // Resolve `${daemon.dir}` to the rehearsal's empty directory. The real one belongs to the real
    // daemon.
    let mut app = manifest_file::read(&manifest, scratch.session())?;
    let load = LoadSource::choose(&mut app, &args.load)?;
    let caller_env = caller_env::collect_isolated(&app, &session.terminal)?;
    let profile = manifest.profile.as_deref().unwrap_or(DEFAULT_PROFILE);
    let values = RehearsalValues::read(&app, profile, &session.terminal)?;
    let settings = values.as_settings(&app, &caller_env)?;
    let needs_network =
        check_external_addresses(session, args, &app, &settings.env_files, scratch.path())?;
    let spared_targets = resolve_spared_targets(args, &app)?;
    let network = args.sandbox.choose(needs_network, &session.terminal)?;
    let real_app = RealApp::find(&app, &session.data_dir).await?;
    let mut data_copy = DataCopy::new(scratch.path(), &app, scratch.session().data_dir.path());
    let (hidden_dirs, copied_dirs) = (
        sandbox::hidden_directories(&real_app, &app, &data_copy, &args.allow)?,
        data_copy.directories(),
    );
    let mut exposed_dirs = &copied_dirs | &real_app.data_dirs;
    if network.is_some() {
        // The sandbox protects hidden and copied directories, but it can mount a copy only over a
        // directory that exists.
        exposed_dirs.retain(|dir| {
            !(hidden_dirs.contains(dir) || copied_dirs.contains(dir) && dir.is_dir())
        });
    }
    synod_isolation::check_references(&app, &settings, &exposed_dirs, &args.allow)?;
    real_app.check_builds(&app, &args.allow)?;
    if network != Some(NetworkMode::Private) {
        real_app.check_ports(&app, &args.allow)?;
        real_app
            .unpublish_taken_ports(&mut app)
            .iter()
            .for_each(|warning| session.terminal.info(warning));
    }
    let terminal = &session.terminal;
    // Build in the real data directory, so that `synod up` reuses the builds.
    let build_lock =
        builds::AppLock::acquire(&app, &session.data_dir, terminal, &mut interrupts).await?;
    let image_lock =
        crate::images::prepare(session, &mut app, &build_lock, &mut interrupts).await?;
    drop(build_lock);
    let live_dirs = live_data::save(session, args, &app.name, &mut data_copy).await?;
    data_copy.redirect(&mut app);
    for note in synod_isolation::protect_binds(&mut app, &scratch.session().data_dir, &args.allow) {
        terminal.info(&note);
    }
    synod_isolation::admit_fault_proxies(&mut app).inspect(|note| terminal.info(note));
    synod_isolation::set_daemon(&mut app, &scratch.session().data_dir);
    let prepared = PreparedApp {
        scratch,
        app,
        load,
        caller_env,
        values,
        spared_targets,
        data_copy,
        network,
        hidden_dirs,
        live_dirs,
        _image_lock: image_lock,
    };
    Ok((prepared, interrupts))
}

/// Returns the requested faults, or by default all that apply.
fn select_faults(args: &RehearseArgs) -> Result<Vec<CallFault>> {
    let is_possible = |fault: &CallFault| *fault != CallFault::KillMember || args.members.is_some();
    if args.faults.is_empty() {
        return Ok(CallFault::ALL.into_iter().filter(is_possible).collect());
    }
    if !args.faults.iter().all(is_possible) {
        let message = "--faults kill-member requires a cluster: pass --members 3";
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    Ok(args.faults.clone())
}

/// Prints and rejects the external addresses that `--allow` does not cover. Returns whether the app
/// uses allowed ones.
fn check_external_addresses(
    session: &CliSession,
    args: &RehearseArgs,
    app: &App,
    env_files: &BTreeMap<String, BTreeMap<String, String>>,
    scratch: &Path,
) -> Result<bool> {
    let mut external = external_addresses(app, env_files);
    // A socket below `${daemon.dir}` belongs to the copy.
    external.retain(|external| !external.address.contains(&*scratch.to_string_lossy()));
    let has_addresses = !external.is_empty();
    external.retain(|external| !args.allow.contains(&external.name));
    for external in &external {
        let address = if external.name.starts_with("secret.") { "***" } else { &external.address };
        session.terminal.error(&format!("{} points outside the app, to {address}", external.name));
    }
    let names: BTreeSet<&str> = external.iter().map(|external| external.name.as_str()).collect();
    if names.is_empty() {
        return Ok(has_addresses);
    }
    let allow: Vec<String> = names.iter().map(|name| format!("--allow {name}")).collect();
    let message = format!(
        "nothing was started: a rehearsal repeats requests, including those to external systems. \
         Set other values in [profile.{DEFAULT_PROFILE}], or let the app use these with {}",
        allow.join(" ")
    );
    Err(Failure::new(FailureKind::Denied, message).into())
}

/// Returns the services that must not be killed, and their routes. Validates `--spare` and
/// `--only`.
fn resolve_spared_targets(args: &RehearseArgs, app: &App) -> Result<BTreeSet<String>> {
    let mut spared_targets: BTreeSet<String> = args.spare.iter().cloned().collect();
    let services: Vec<&str> = app.services.keys().map(String::as_str).collect();
    let routes = || app.routes.keys().map(String::as_str);
    let ensure_known = |flag: &str, names: &[String], known: &[&str]| {
        let Some(name) = names.iter().find(|name| !known.contains(&name.as_str())) else {
            return Ok(());
        };
        let message =
            format!("{flag} {name}: no such service; expected one of: {}", known.join(", "));
        Err(Failure::new(FailureKind::Usage, message))
    };
    ensure_known("--spare", &args.spare, &services)?;
    let targets: Vec<&str> = services.iter().copied().chain(routes()).collect();
    ensure_known("--only", args.only.as_slice(), &targets)?;
    let is_spared = |service: &str| args.spare.iter().any(|spared| spared == service);
    let routes =
        app.routes.values().filter(|route| route.service_names().into_iter().any(is_spared));
    spared_targets.extend(routes.map(|route| route.name.clone()));
    Ok(spared_targets)
}
