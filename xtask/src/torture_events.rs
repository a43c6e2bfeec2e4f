//! Injects faults into apps that use events and sagas.
//!
//! Two tests run in turn: `crates/apps/synod/tests/it/listeners.rs` kills processes and checks the order of
//! deliveries, and `interop/balance` injects the other faults and checks the balance of money and goods.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context;
use clap::Args;

use crate::{build, cargo};

/// The duration in `verify --all`, in seconds.
const VERIFY_SECONDS: u64 = 120;

#[derive(Args, Default)]
pub(crate) struct TortureEventsOptions {
    /// The duration of each of the two tests.
    #[arg(long, default_value_t = 600)]
    seconds: u64,
    /// Repeats the faults of an earlier run, which printed its seed.
    #[arg(long)]
    seed: Option<u64>,
    /// Runs only the balance test, with only these faults.
    #[arg(long, value_name = "NAME")]
    fault: Vec<String>,
    /// Runs only the balance test, on this binary.
    #[arg(long, value_name = "FILE")]
    synod: Option<PathBuf>,
}

/// Returns whether the tests passed.
pub(crate) fn run(root: &Path, options: &TortureEventsOptions) -> anyhow::Result<bool> {
    let balance_only = options.synod.is_some() || !options.fault.is_empty();
    Ok((balance_only || run_delivery_test(root, options)?) && run_balance_test(root, options)?)
}

pub(crate) fn run_briefly(root: &Path, synod: &Path) -> anyhow::Result<bool> {
    let options = TortureEventsOptions {
        seconds: VERIFY_SECONDS,
        synod: Some(synod.into()),
        ..TortureEventsOptions::default()
    };
    Ok(run_delivery_test(root, &options)? && run_balance_test(root, &options)?)
}

fn run_delivery_test(root: &Path, options: &TortureEventsOptions) -> anyhow::Result<bool> {
    let mut command = cargo::command();
    command
        .current_dir(root)
        .args(["test", "--locked", "--workspace", "--test", "it"])
        .args(["--", "--nocapture", "listeners::every_order_survives_kills_at_random"])
        .env("SYNOD_TORTURE_EVENTS", options.seconds.to_string())
        .stdin(Stdio::null());
    if let Some(seed) = options.seed {
        command.env("SYNOD_TORTURE_SEED", seed.to_string());
    }
    Ok(command.status().context("failed to start cargo")?.success())
}

fn run_balance_test(root: &Path, options: &TortureEventsOptions) -> anyhow::Result<bool> {
    let synod = match &options.synod {
        Some(file) => file.clone(),
        None => build::synod(root, "release")?,
    };
    let mut command = Command::new("unshare");
    command
        .args(["--map-root-user", "--net", "--pid", "--kill-child", "--mount-proc", "python3"])
        .args([root.join("interop/balance/torture.py"), synod])
        .arg(format!("--seconds={}", options.seconds))
        .args(options.seed.map(|seed| format!("--seed={seed}")))
        .args(options.fault.iter().map(|fault| format!("--fault={fault}")))
        .stdin(Stdio::null());
    Ok(command.status().context("failed to start unshare, which util-linux provides")?.success())
}
