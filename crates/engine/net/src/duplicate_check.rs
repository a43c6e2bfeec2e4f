//! Whether a member runs already, with the directory that this one is a copy of.
//!
//! Two with one identity would vote twice, and acknowledge what only one of them has.

use synod_crypto::MemberIdentity;
use synod_peer_identity::Incarnation;
use tokio::runtime;

use crate::dial::{OutboundAuth, dial};
use crate::handshake::PeerHello;

/// The one of `addresses` at which the same member answers. Blocks until all were tried, on a thread of its
/// own: whoever starts a member may be a task. This one must not listen yet, or it would find itself.
pub(crate) fn find_running(
    addresses: &[String],
    auth: &OutboundAuth,
    identity: MemberIdentity,
    own: Incarnation,
) -> Option<String> {
    let find = || {
        let runtime = runtime::Builder::new_current_thread().enable_all().build().ok()?;
        // It comes as a stranger, since a member refuses to talk to itself.
        let hello =
            PeerHello { from: None, to: Some((identity.member, Some(own))), feature_level: 0 };
        let is_duplicate = async |address: &String| {
            dial(address, auth, &hello).await.is_ok_and(|link| link.welcome.incarnation == own)
        };
        let found = synod_task::block_on(&runtime, async {
            for address in addresses {
                if is_duplicate(address).await {
                    return Some(address.clone());
                }
            }
            None
        });
        // The system may look for a name for minutes, and can't be stopped.
        runtime.shutdown_background();
        found
    };
    // Without a thread or a runtime the member does not come up in any case, and says why.
    std::thread::scope(|scope| scope.spawn(find).join().ok().flatten())
}
