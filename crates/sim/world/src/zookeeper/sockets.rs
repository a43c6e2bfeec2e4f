//! Carries bytes between a member's connections and its server.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use synod_base::Time;
use synod_record::NodeId;
use synod_zookeeper::wire::PASSWORD_LEN;
use synod_zookeeper::{ClientInfo, ConnectionId, ConnectionStatus, ZooKeeperServer};

use super::ZooKeeperNode;
use super::stream::{Segment, SegmentStream};
use crate::node::NodeEffect;

#[derive(Debug, Default)]
pub(super) struct ServerSockets {
    /// By client and connection number. Closed connections stay, so that none is accepted twice.
    accepted: BTreeMap<(NodeId, u64), ConnectionId>,
    open: BTreeMap<ConnectionId, (NodeId, SegmentStream)>,
    /// The connections with input since the last flush.
    active: BTreeSet<ConnectionId>,
}

impl ServerSockets {
    pub(super) fn receive(
        &mut self,
        server: &mut ZooKeeperServer,
        now: Time,
        client: NodeId,
        segment: Segment,
    ) {
        let id = *self.accepted.entry((client, segment.connection)).or_insert_with(|| {
            let password = [segment.connection.to_le_bytes()[0]; PASSWORD_LEN];
            let info = ClientInfo { address: String::new(), identities: Vec::new(), password };
            let id = server.accept(now, info);
            self.open.insert(id, (client, SegmentStream::new(segment.connection)));
            id
        });
        let Some((_, stream)) = self.open.get_mut(&id) else { return };
        for segment in stream.receive(segment) {
            if segment.bytes.is_empty() {
                self.open.remove(&id);
                return server.remove(id);
            }
            server.on_input(now, id, &segment.bytes);
            self.active.insert(id);
        }
    }

    /// Sends the output of the changed connections. `now` is the member's time.
    pub(super) fn flush(
        &mut self,
        server: &mut ZooKeeperServer,
        now: Time,
        true_time: Time,
        effects: &mut Vec<NodeEffect<ZooKeeperNode>>,
    ) {
        self.active.extend(server.take_changed());
        for id in mem::take(&mut self.active) {
            let Some((client, stream)) = self.open.get_mut(&id) else { continue };
            let mut send = |bytes| {
                let response = stream.segment(true_time, bytes);
                effects.push(NodeEffect::Respond { client: *client, response });
            };
            loop {
                let mut bytes = Vec::new();
                server.take_output(now, id, &mut bytes);
                if bytes.is_empty() {
                    break;
                }
                send(bytes);
            }
            if server.status(id) == ConnectionStatus::Closed {
                send(Vec::new());
                self.open.remove(&id);
                server.remove(id);
            }
        }
    }
}
