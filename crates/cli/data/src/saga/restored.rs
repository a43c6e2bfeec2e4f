//! `synod saga retry|undo|give-up --restored`. A saga restored from a backup is paused until the
//! user decides how it continues; this applies one decision to all such sagas.

use anyhow::Result;
use synod_api::SagaDecision;
use synod_cli_session::CliSession;
use synod_sagas::RejectedSaga;
use synod_term::{Exit, OutputFormat};

use crate::target_app::TargetApp;

pub(super) async fn decide(
    session: &CliSession,
    target: &TargetApp,
    decision: SagaDecision,
    output: OutputFormat,
) -> Result<Exit> {
    let report = target.api().decide_restored_sagas(decision).await?;
    let (terminal, app) = (&session.terminal, &target.app);
    match output {
        OutputFormat::Json => terminal.print(&serde_json::to_string_pretty(&report)?)?,
        OutputFormat::Table => report.decided.iter().try_for_each(|id| terminal.print(id))?,
    }
    for RejectedSaga { id, reason } in &report.rejected {
        terminal.info(&format!("saga {id} is unchanged: {reason}"));
    }
    let decided = report.decided.len();
    terminal.info(&match decided + report.rejected.len() {
        0 => format!("no saga of {app} waits for a decision after a restore"),
        total => format!("applied `{decision}` to {decided} of {total} restored sagas of {app}"),
    });
    if !target.is_running {
        terminal.info(&format!("{app} is not running; its sagas continue after `synod up`"));
    }
    Ok(if report.rejected.is_empty() { Exit::Success } else { Exit::Conflict })
}
