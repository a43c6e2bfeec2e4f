//! Keeps the nodes' CA as a secret, so that every server and every backup has it.

use synod_base::ClusterId;
use synod_controller::ChangeNote;
use synod_crypto::NodeCa;
use synod_secrets::{SecretChange, SecretStore, SecretValue};
use synod_store::Store;
use synod_sys::clock::now_ms;

use crate::AdmissionError;

/// This is not a valid name for an app, so no route or manifest can refer to its secrets.
const APP: &str = "_cluster";
const NAME: &str = "ca";

pub async fn load_ca(secrets: &SecretStore) -> Result<NodeCa, AdmissionError> {
    let value = secrets.current_values(APP).await?.remove(NAME).ok_or(AdmissionError::NoCluster)?;
    let value = value.ok_or_else(|| {
        AdmissionError::Conflict(
            "the cluster's CA needs a root key that this server lacks; add it with `synod secret \
             key import FILE`"
                .into(),
        )
    })?;
    Ok(NodeCa::from_pem(&String::from_utf8_lossy(value.as_bytes()))?)
}

pub async fn load_or_create_ca(
    store: &dyn Store,
    secrets: &SecretStore,
    cluster: ClusterId,
) -> Result<NodeCa, AdmissionError> {
    match load_ca(secrets).await {
        Err(AdmissionError::NoCluster) => {}
        result => return result,
    }
    let change = SecretChange::Set(SecretValue::new(NodeCa::create(cluster)?.to_pem()));
    let note = ChangeNote::new(None, None, now_ms());
    store.txn(secrets.prepare(APP, NAME, &change, &note).await?.txn).await?;
    load_ca(secrets).await
}
