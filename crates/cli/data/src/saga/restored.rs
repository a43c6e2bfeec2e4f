//! `synod saga retry|undo|give-up --restored`: one decision for all sagas that wait after a restore.

use anyhow::Result;
use synod_api::SagaDecision;
use synod_cli_session::CliSession;
use synod_sagas::RejectedSaga;
use synod_term::{Exit, Output};

use crate::target_app::TargetApp;

pub(super) async fn decide(
    session: &CliSession,
    target: &TargetApp,
    decision: SagaDecision,
    output: Output,
) -> Result<Exit> {
    let report = target.api().decide_restored_sagas(decision).await?;
    let (terminal, app) = (&session.terminal, &target.app);
    match output {
        Output::Json => terminal.data(&serde_json::to_string_pretty(&report)?)?,
        Output::Table => report.decided.iter().try_for_each(|id| terminal.data(id))?,
    }
    for RejectedSaga { id, reason } in &report.rejected {
        terminal.say(&format!("saga {id} is unchanged: {reason}"));
    }
    let decided = report.decided.len();
    terminal.say(&match decided + report.rejected.len() {
        0 => format!("no saga of {app} waits for a decision after a restore"),
        total => format!("applied `{decision}` to {decided} of {total} restored sagas of {app}"),
    });
    if !target.is_running {
        terminal.say(&format!("{app} is not running; its sagas continue after `synod up`"));
    }
    Ok(if report.rejected.is_empty() { Exit::Done } else { Exit::Conflict })
}
