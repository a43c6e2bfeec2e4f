//! `synod rehearse`: the worst day, on a copy of the user's own app.

mod command_line;
mod live_data;
mod load;
mod performance;
mod retries;
mod search;
mod stage;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use synod_agent::SuppliedEnvironment;
use synod_build::builds::{self, BuildPolicy};
use synod_cli_session::manifest_file::{self, ManifestArgs};
use synod_cli_session::{Session, block_on};
use synod_datadir::StoreChoice;
use synod_isolation::sandbox::{self, Sandbox};
use synod_isolation::{DataCopy, RealApp};
use synod_operation::{Failure, FailureKind, Interrupts};
use synod_rehearsal::app::files::UserFiles;
use synod_rehearsal::{CallFault, external};
use synod_spec::App;
use synod_sys::namespace::NetworkMode;
use synod_term::{Exit, Output};

use crate::sandbox::Mode;
use crate::surroundings;
use load::Load;
use performance::Performance;
use search::Search;
use stage::Stage;

/// The profile that is laid over the manifest when no other one is named.
const PROFILE: &str = "rehearse";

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

    /// How to isolate the copy, where the kernel permits namespaces
    #[arg(long, value_enum, default_value_t, value_name = "MODE")]
    sandbox: Mode,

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

    /// How long to wait for the app to become ready, and after the load for sagas and deliveries to
    /// finish
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = humantime::parse_duration)]
    wait: Duration,

    /// The output format of the report
    #[arg(long, value_enum, default_value_t)]
    output: Output,

    /// The command that exercises the app and fails if a result is wrong. Its environment has
    /// NAME_URL for every service, and SYNOD_URL and SYNOD_TOKEN for events [default: the
    /// manifest's task `load`]
    #[arg(last = true, value_name = "LOAD")]
    load: Vec<String>,
}

/// An app that is built and copied, and no longer needs the real app.
struct Prepared {
    stage: Stage,
    app: App,
    load: Load,
    surroundings: SuppliedEnvironment,
    spared: BTreeSet<String>,
    copy: DataCopy,
    /// The network of the sandbox, if there is a sandbox.
    network: Option<NetworkMode>,
    hidden: BTreeSet<PathBuf>,
    /// The directories that the running app uses.
    live: Vec<PathBuf>,
}

pub fn run(session: &Session, args: &RehearseArgs) -> Result<Exit> {
    let faults = faults(args)?;
    let (prepared, mut interrupts) = block_on(prepare(session, args))?;
    let Prepared { stage, app, load, surroundings, spared, copy, network, hidden, live } =
        &prepared;
    // Between the two runtimes the process has one thread, which a user namespace requires.
    let sandbox = network.map(|network| Sandbox::enter(network, hidden)).transpose()?;
    let mut allowed = args.allow.clone();
    let mut unwatched = vec![session.data_dir.path().to_owned(), stage.path().to_owned()];
    if sandbox.is_some() {
        // These paths lead to the copy.
        for (real, _) in copy.copies().filter(|(real, _)| real.is_dir()) {
            allowed.push(real.to_string_lossy().into_owned());
            unwatched.push(real.to_owned());
        }
    } else {
        for directory in live {
            session.terminal.say(&format!(
                "warning: the running app uses {}, so the rehearsal cannot watch it for changes",
                directory.display()
            ));
            unwatched.push(directory.clone());
        }
    }
    let performance = Performance {
        stage,
        copy,
        sandbox: sandbox.as_ref(),
        app,
        surroundings,
        allowed: &allowed,
        files: &UserFiles::new(app, &unwatched, &allowed),
        load,
        spared,
        wait: args.wait,
        store: args.members.map_or(StoreChoice::Embedded, StoreChoice::Members),
    };
    let search = Search { session, args, faults: &faults, performance: &performance };
    let outcome = block_on(search.run(&mut interrupts));
    // An app that the sandbox breaks fails to start, or fails without faults. Both are errors.
    if outcome.is_err() && sandbox.is_some() {
        session.terminal.error(
            "note: the copy ran in a sandbox. If it needs the machine's network, pass --sandbox \
             files; if it needs sudo or the real app's directories, pass --sandbox off",
        );
    }
    outcome
}

/// Refuses an app that cannot be isolated; otherwise builds it and copies its data.
async fn prepare(session: &Session, args: &RehearseArgs) -> Result<(Prepared, Interrupts)> {
    // Before there is anything that an interrupt could leave behind.
    let mut interrupts = Interrupts::new()?;
    let stage = Stage::new(session)?;
    let mut manifest = args.manifest.clone();
    if manifest.profile.is_none()
        && manifest_file::profiles(&manifest)?.iter().any(|name| name == PROFILE)
    {
        manifest.profile = Some(PROFILE.to_owned());
    }
    // What the manifest puts into the daemon's directory belongs to that daemon: here it begins with nothing.
    let mut app = manifest_file::read(&manifest, stage.session())?;
    let load = Load::choose(&mut app, &args.load)?;
    let surroundings = surroundings::of_manifest(&app, &session.terminal)?;
    let needs_network = refuse_outside(session, args, &app, &surroundings.env_files, stage.path())?;
    let spared = spared(args, &app)?;
    let network = args.sandbox.choose(needs_network, &session.terminal)?;
    let real = RealApp::find(&app, &session.data_dir).await?;
    let mut copy = DataCopy::new(stage.path(), &app, stage.session().data_dir.path());
    let (hidden, copied) =
        (sandbox::hidden_directories(&real, &app, &copy, &args.allow)?, copy.directories());
    let mut exposed = &copied | &real.data;
    if network.is_some() {
        // A mount needs an existing directory.
        exposed.retain(|dir| !(hidden.contains(dir) || copied.contains(dir) && dir.is_dir()));
    }
    synod_isolation::check_references(&app, &surroundings, &exposed, &args.allow)?;
    real.check_builds(&app, &args.allow)?;
    if network != Some(NetworkMode::Private) {
        real.check_ports(&app, &args.allow)?;
    }
    let (terminal, changed) = (&session.terminal, BuildPolicy::IfChanged);
    // As `synod up` would: its builds are up to date then, too.
    let turn = builds::AppLock::acquire(&app, &session.data_dir, terminal, &mut interrupts).await?;
    drop(
        builds::build_all(&app, &turn, &session.data_dir, changed, terminal, &mut interrupts)
            .await?,
    );
    drop(turn);
    let live = live_data::save(session, args, &app.name, &mut copy).await?;
    copy.redirect(&mut app);
    synod_isolation::set_daemon(&mut app, &stage.session().data_dir);
    let prepared = Prepared { stage, app, load, surroundings, spared, copy, network, hidden, live };
    Ok((prepared, interrupts))
}

/// The faults that are wanted and possible.
fn faults(args: &RehearseArgs) -> Result<Vec<CallFault>> {
    let is_possible = |fault: &CallFault| *fault != CallFault::KillMember || args.members.is_some();
    if args.faults.is_empty() {
        return Ok(CallFault::ALL.into_iter().filter(is_possible).collect());
    }
    if !args.faults.iter().all(is_possible) {
        let message = "--faults kill-member: there are members to kill with --members 3";
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    Ok(args.faults.clone())
}

/// Lists the addresses outside the app that were not allowed. Returns whether there are allowed ones.
fn refuse_outside(
    session: &Session,
    args: &RehearseArgs,
    app: &App,
    files: &BTreeMap<String, BTreeMap<String, String>>,
    stage: &Path,
) -> Result<bool> {
    let mut found = external_addresses(app, files);
    // A socket below `${daemon.dir}` belongs to the copy.
    found.retain(|found| !found.address.contains(&*stage.to_string_lossy()));
    let has_addresses = !found.is_empty();
    found.retain(|found| !args.allow.contains(&found.name));
    for found in &found {
        session
            .terminal
            .error(&format!("{} leads out of the app, to {}", found.name, found.address));
    }
    let names: BTreeSet<&str> = found.iter().map(|found| found.name.as_str()).collect();
    if names.is_empty() {
        return Ok(has_addresses);
    }
    let allow: Vec<String> = names.iter().map(|name| format!("--allow {name}")).collect();
    let message = format!(
        "nothing was started: a rehearsal does everything twice, also to what is out there. Give other values in \
         [profile.{PROFILE}], or let the app use these with {}",
        allow.join(" ")
    );
    Err(Failure::new(FailureKind::Denied, message).into())
}

/// The services that are not to be killed, and the routes to them.
fn spared(args: &RehearseArgs, app: &App) -> Result<BTreeSet<String>> {
    let mut spared: BTreeSet<String> = args.spare.iter().cloned().collect();
    let services: Vec<&str> = app.services.keys().map(String::as_str).collect();
    let routes = || app.routes.keys().map(String::as_str);
    let are_known = |flag: &str, names: &[String], known: &[&str]| {
        let Some(name) = names.iter().find(|name| !known.contains(&name.as_str())) else {
            return Ok(());
        };
        let message =
            format!("{flag} {name}: there is no such service; there are {}", known.join(", "));
        Err(Failure::new(FailureKind::Usage, message))
    };
    are_known("--spare", &args.spare, &services)?;
    let called: Vec<&str> = services.iter().copied().chain(routes()).collect();
    are_known("--only", args.only.as_slice(), &called)?;
    let leads_to_one = |target: &synod_spec::RouteTarget| args.spare.contains(&target.service);
    let routes = app.routes.values().filter(|route| route.to.iter().any(leads_to_one));
    spared.extend(routes.map(|route| route.name.clone()));
    Ok(spared)
}
