//! Signs the statements from which a client builds a receipt under Raft.

use synod_remote::wire::{KeyStatement, SignedStatement};
use synod_store::{Bytes, Consistency, Error, KeyRange, KeyspaceId, RangeRequest, Revision};

use crate::shared::NativeFrontState;

/// Signs the value of `key` at `revision`, or its latest value.
pub(crate) async fn attest(
    shared: &NativeFrontState,
    keyspace: KeyspaceId,
    key: Bytes,
    revision: Option<Revision>,
) -> Result<SignedStatement, Error> {
    let Some(signer) = &shared.signer else {
        let what = "receipts: start the member with `synod server --signing-key FILE`";
        return Err(Error::Unsupported { feature: what.into() });
    };
    let request =
        RangeRequest { revision, ..RangeRequest::new(keyspace, KeyRange::key(key.clone())) };
    let read = shared.store.range(request, Consistency::Linearizable).await?;
    let found = read.kvs.first().map(|kv| (kv.value.clone(), kv.mod_revision));
    let revision = revision.unwrap_or(read.revision);
    Ok(KeyStatement { cluster: shared.id, keyspace, key, revision, found }.sign(&**signer))
}
