//! `synod scale`.

use anyhow::{Result, bail};
use clap::Args;
use synod_cli_session::wait::WaitArgs;
use synod_cli_session::{CliSession, run_app_command};
use synod_jobs::ServiceStatus;
use synod_term::Exit;

use crate::service_target::{CommonArgs, ServiceTarget, wait_within};

/// Set the number of a service's instances.
///
/// The number stays until the manifest's `instances` changes, or the autoscaler chooses another.
/// Removed instances finish their requests first.
#[derive(Debug, Args)]
pub struct ScaleArgs {
    /// The service, as SERVICE or APP/SERVICE
    service: String,

    /// The number of instances
    count: u32,

    #[command(flatten)]
    common: CommonArgs,

    #[command(flatten)]
    wait: WaitArgs,
}

pub fn run(session: &CliSession, args: &ScaleArgs) -> Result<Exit> {
    run_app_command(session, execute(session, args))
}

async fn execute(session: &CliSession, args: &ScaleArgs) -> Result<Exit> {
    let target = ServiceTarget::find(session, &args.common, Some(&args.service)).await?;
    let count = args.count;
    let response = target.api().scale_service(&target.service, count).await?;
    target.print_json(&response)?;
    if response.from != count {
        session.terminal.info(&format!("scaling {target} from {} to {count}", response.from));
    }
    if let Some(deadline) = args.wait.deadline() {
        let scaled = target.watch(|service| Ok(is_scaled(&target, service, count)?.then_some(())));
        wait_within(deadline, "synod ps", scaled).await?;
        session.terminal.info(&format!("{target}: {count} of {count} ready"));
    }
    Ok(Exit::Success)
}

fn is_scaled(target: &ServiceTarget<'_>, service: &ServiceStatus, count: u32) -> Result<bool> {
    let summary = &service.summary;
    if summary.desired != count {
        let now = summary.desired;
        return Err(
            target.conflict(&format!("was scaled to {now} by another command or the autoscaler"))
        );
    }
    let has_surplus = service.instances.iter().any(|report| report.instance.slot >= count);
    if summary.ready < count && service.keeps_failing() {
        bail!("{target} keeps failing; `synod why {target}` shows the cause");
    }
    Ok(summary.ready == count && !has_surplus)
}
