//! Checks at startup whether this member already runs from another copy of its directory.
//!
//! Two processes with one identity would vote twice, and acknowledge entries that only one of them
//! has.

use synod_crypto::MemberIdentity;
use synod_peer_identity::Incarnation;
use tokio::runtime;

use crate::dial::{OutboundAuth, dial};
use crate::handshake::PeerHello;

/// Returns the first of `addresses` at which the same incarnation of this member responds.
///
/// Blocks, and uses a separate thread because the caller may be inside a runtime. Call it before
/// listening, or the member finds itself.
pub(crate) fn find_running(
    addresses: &[String],
    auth: &OutboundAuth,
    identity: MemberIdentity,
    own_incarnation: Incarnation,
) -> Option<String> {
    let find = || {
        let runtime = runtime::Builder::new_current_thread().enable_all().build().ok()?;
        // Connect anonymously, because a member rejects its own id.
        let hello = PeerHello {
            from: None,
            to: Some((identity.member, Some(own_incarnation))),
            feature_level: 0,
        };
        let is_duplicate = async |address: &String| {
            dial(address, auth, &hello)
                .await
                .is_ok_and(|connection| connection.welcome.incarnation == own_incarnation)
        };
        let found = synod_task::block_on(&runtime, async {
            for address in addresses {
                if is_duplicate(address).await {
                    return Some(address.clone());
                }
            }
            None
        });
        // A DNS lookup can take minutes and cannot be cancelled.
        runtime.shutdown_background();
        found
    };
    // Without a thread or a runtime, startup fails later anyway, with a proper error.
    std::thread::scope(|scope| scope.spawn(find).join().ok().flatten())
}
