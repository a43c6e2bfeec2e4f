//! What to say when the daemon answers and the cluster that keeps its apps does not.

use std::future::Future;
use std::pin::Pin;

use anyhow::Result;
use synod_client::AdminClient;
use synod_datadir::{DataDir, StoreChoice};
use synod_operation::{Failure, FailureKind, kind_of};
use synod_term::Exit;

/// Runs a command that asks the daemon about apps. If that fails for want of the store, the error says
/// how to end what runs.
pub(crate) async fn with_hint(
    data_dir: &DataDir,
    command: Pin<Box<dyn Future<Output = Result<Exit>> + '_>>,
) -> Result<Exit> {
    let error = match command.await {
        Err(error) if kind_of(&error) == FailureKind::Unreachable => error,
        outcome => return outcome,
    };
    let is_external = StoreChoice::load(data_dir)? != StoreChoice::Embedded;
    if !is_external || !AdminClient::new(&data_dir.socket()).is_up().await {
        return Err(error);
    }
    let message = format!(
        "{error:#}; instances run on, and `synod daemon stop && synod down` ends them without the store"
    );
    Err(Failure::new(FailureKind::Unreachable, message).into())
}
