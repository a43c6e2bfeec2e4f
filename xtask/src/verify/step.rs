//! The steps of `cargo xtask verify`.

use std::path::Path;
use std::process::Command;

use crate::outcome::CheckOutcome;
use crate::{
    build, cargo, disks, features, fuzz, interop, kubernetes, lab, layers, liar, lint, package,
    readme, rollouts, shop, takeover, torture, torture_events,
};

/// The variants are in the order of `verify --all`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum VerifyStep {
    Clients,
    Fmt,
    Layers,
    Features,
    Deny,
    Clippy,
    Run,
    Lint,
    Test,
    Shop,
    Interop,
    Machines,
    Console,
    Package,
    Fuzz,
    Kills,
    Seeds,
    Kubernetes,
    Takeover,
    Events,
    Torture,
    Apps,
    Rollouts,
    Liar,
    Disks,
    Doc,
}

impl VerifyStep {
    /// The basic checks that need nothing from `interop/install.sh`.
    pub(super) const WITHOUT_CLIENTS: [Self; 6] =
        [Self::Fmt, Self::Layers, Self::Features, Self::Deny, Self::Clippy, Self::Run];
    pub(super) const WITH_CLIENTS: [Self; 2] = [Self::Lint, Self::Test];
    /// The steps that need extra builds, or whose results depend on the machine. `Kubernetes` also
    /// runs after a change to its own code.
    pub(super) const ONLY_WITH_ALL: [Self; 9] = [
        Self::Kubernetes,
        Self::Takeover,
        Self::Events,
        Self::Torture,
        Self::Apps,
        Self::Rollouts,
        Self::Liar,
        Self::Disks,
        Self::Doc,
    ];

    pub(super) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub(super) fn run(self, root: &Path, all: bool) -> anyhow::Result<CheckOutcome> {
        let profile = if all { "dist" } else { "dev" };
        let synod = || build::synod(root, profile);
        match self {
            Self::Clients => CheckOutcome::from_command(
                Command::new(root.join("interop/install.sh")).arg(interop::clients_dir(root)),
            ),
            Self::Fmt => {
                cargo_plugin(root, "fmt", "--all -- --check", "rustup component add rustfmt")
            }
            Self::Layers => {
                eprintln!("{}", layers::check_workspace(root)?);
                Ok(CheckOutcome::Passed)
            }
            Self::Features => features::check(root),
            Self::Deny => {
                cargo_plugin(root, "deny", DENY_ARGS, "cargo install --locked cargo-deny")
            }
            Self::Clippy => {
                cargo_plugin(root, "clippy", CLIPPY_ARGS, "rustup component add clippy")
            }
            Self::Run => readme::run_example(root),
            Self::Lint => lint::run(root),
            Self::Test => readme::run_tests(root),
            Self::Shop => shop::run(root, &synod()?),
            Self::Interop => interop::run(root, &synod()?, &["parallel".into()]),
            Self::Machines | Self::Console => interop::run(root, &synod()?, &[self.name()]),
            Self::Package => package::run(
                root,
                profile,
                &package::PackageOptions { try_out: true, try_systemd: all },
            ),
            Self::Fuzz => fuzz::run_briefly(root).map(CheckOutcome::passed_if),
            Self::Kills => lab::replay_mutant_kills(root).map(CheckOutcome::passed_if),
            Self::Seeds if all => lab::run_all_seeds(root).map(CheckOutcome::passed_if),
            Self::Seeds => lab::run_first_seeds(root).map(CheckOutcome::passed_if),
            Self::Kubernetes => kubernetes::test(root, &synod()?, &[]),
            Self::Takeover => takeover::run(root),
            Self::Events => {
                torture_events::run_briefly(root, &synod()?).map(CheckOutcome::passed_if)
            }
            Self::Torture => torture::run_short(root, &synod()?),
            Self::Apps => torture::run_app_cases(root, &synod()?).map(CheckOutcome::passed_if),
            Self::Rollouts => rollouts::run(root, &synod()?, rollouts::REQUESTS),
            Self::Liar => liar::run(root).map(CheckOutcome::passed_if),
            Self::Disks => disks::run(root),
            Self::Doc => doc(root),
        }
    }
}

const CLIPPY_ARGS: &str = "--workspace --all-targets --locked -- -D warnings";
const DENY_ARGS: &str = "--locked check --hide-inclusion-graph licenses bans sources";

/// Runs a cargo subcommand. If it is missing, prints the command that installs it.
pub(super) fn cargo_plugin(
    root: &Path,
    name: &str,
    args: &str,
    install: &str,
) -> anyhow::Result<CheckOutcome> {
    if cargo::output(root, &[name, "--version"]).is_err() {
        eprintln!("== cargo {name} IS NOT INSTALLED; get it with: {install}");
        return Ok(CheckOutcome::Skipped);
    }
    eprintln!("cargo {name} {args}");
    CheckOutcome::from_command(
        cargo::command().arg(name).args(args.split_whitespace()).current_dir(root),
    )
}

fn doc(root: &Path) -> anyhow::Result<CheckOutcome> {
    let args = ["doc", "--workspace", "--no-deps", "--locked"];
    CheckOutcome::from_command(
        cargo::command().args(args).env("RUSTDOCFLAGS", "-D warnings").current_dir(root),
    )
}
