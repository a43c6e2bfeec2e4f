//! Runs the tests and the benchmark of `interop/kubernetes`, which start a real Kubernetes node.

use std::env;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

use crate::outcome::CheckOutcome;
use crate::{build, interop, package, shop};

/// Runs the test modules `names`, or all if it is empty. In CI, installs their programs first.
pub(crate) fn test(root: &Path, synod: &Path, names: &[String]) -> anyhow::Result<CheckOutcome> {
    if env::var_os("CI").is_some_and(|value| value == "true") {
        let script = root.join("interop/kubernetes/install.sh");
        let status = Command::new(&script).arg(interop::clients_dir(root)).status()?;
        ensure!(status.success(), "{} failed", script.display());
    }
    let shop = shop::build(root, "dev")?;
    run(root, synod, harness(root).args(names).env("SHOP_BIN", shop))
}

pub(crate) fn bench(root: &Path) -> anyhow::Result<CheckOutcome> {
    run(root, &build::synod(root, "release")?, harness(root).arg("bench"))
}

fn run(root: &Path, synod: &Path, harness: &mut Command) -> anyhow::Result<CheckOutcome> {
    let dir = tempfile::tempdir()?;
    let mut path = interop::clients_dir(root).join("kubernetes/bin:").into_os_string();
    path.push(env::var_os("PATH").unwrap_or_default());
    harness.env("PATH", path).env("SYNOD_BINARY", synod);
    harness.env("TEST_IMAGE", package::build_image(root, synod, dir.path())?);
    Ok(match harness.status().context("the suite needs python3")?.code() {
        Some(interop::EXIT_SKIPPED) => CheckOutcome::Skipped,
        code => CheckOutcome::passed_if(code == Some(0)),
    })
}

fn harness(root: &Path) -> Command {
    let mut command = Command::new("python3");
    command.arg(root.join("interop/kubernetes/harness.py")).stdin(Stdio::null());
    // With `TEST_NAMESPACE`, the harness would use the cluster of the user's kubeconfig.
    command.env_remove("TEST_NAMESPACE").env("PYTHONDONTWRITEBYTECODE", "1");
    command
}
