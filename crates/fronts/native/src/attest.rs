//! Signs a key's value. In a Raft cluster, a client combines a majority's signatures into a proof
//! of the value (a receipt).

use synod_remote::wire::{KeyStatement, SignedStatement};
use synod_store::{Bytes, Consistency, Error, KeyRange, KeyspaceId, RangeRequest, Revision};

use crate::state::NativeFrontState;

/// Signs the value of `key` at `revision`, or its latest value.
pub(crate) async fn attest(
    state: &NativeFrontState,
    keyspace: KeyspaceId,
    key: Bytes,
    revision: Option<Revision>,
) -> Result<SignedStatement, Error> {
    let Some(signer) = &state.signer else {
        let feature = "receipts: start the member with `synod server --signing-key FILE`";
        return Err(Error::Unsupported { feature: feature.into() });
    };
    let request =
        RangeRequest { revision, ..RangeRequest::new(keyspace, KeyRange::key(key.clone())) };
    let response = state.store.range(request, Consistency::Linearizable).await?;
    let found = response.kvs.first().map(|kv| (kv.value.clone(), kv.mod_revision));
    let revision = revision.unwrap_or(response.revision);
    Ok(KeyStatement { cluster: state.cluster_id, keyspace, key, revision, found }.sign(&**signer))
}
