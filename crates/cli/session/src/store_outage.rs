//! Adds a hint to errors when the daemon responds but its store cluster does not.

use std::future::Future;
use std::pin::Pin;

use anyhow::Result;
use synod_datadir::{DataDir, StoreChoice};
use synod_operation::{Failure, FailureKind, kind_of};
use synod_term::Exit;

/// Runs `command`. If it fails because the store is unreachable, adds a hint on how to stop the
/// instances.
pub(crate) async fn with_hint(
    data_dir: &DataDir,
    command: Pin<Box<dyn Future<Output = Result<Exit>> + '_>>,
) -> Result<Exit> {
    let error = match command.await {
        Err(error) if kind_of(&error) == FailureKind::Unreachable => error,
        outcome => return outcome,
    };
    let is_external = StoreChoice::load(data_dir)? != StoreChoice::Embedded;
    if !is_external || !data_dir.client().is_up().await {
        return Err(error);
    }
    let message = format!(
        "{error:#}; instances keep running, and `synod daemon stop && synod down` stops them \
         without the store"
    );
    Err(Failure::new(FailureKind::Unreachable, message).into())
}
