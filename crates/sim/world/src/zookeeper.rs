//! Runs the ZooKeeper front in the simulator: a [`StoreNode`] with the production server on top.

mod client;
mod driver;
mod lock;
mod requests;
mod sockets;
mod stream;

use synod_base::{LeaseId, LogPosition, MemberId, Revision, Time, checksum};
use synod_raft::{Membership, Raft, RaftMessage};
use synod_record::{MemberEndState, NodeId};
use synod_wal::ModelDisk;

use self::driver::FrontDriver;
use self::sockets::ServerSockets;
use self::stream::Segment;
use crate::drive::SimDrive;
use crate::node::context::MemberObserver;
use crate::node::{
    NodeEffect, NodeInput, NodeOpenError, NodeSetup, Packet, SimNode, SimNodeStatus,
};
use crate::store::wire::{SimRequest, SimRequestBody, SimResponse, SimResponseBody};
use crate::store::{StoreNode, message_label};

/// The store's name for its own front. Its other clients are the fronts of peers.
const LOCAL_FRONT: NodeId = 0;

#[derive(Debug)]
pub(crate) struct ZooKeeperNode {
    store: StoreNode,
    driver: FrontDriver,
    sockets: ServerSockets,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum PeerMessage {
    Raft(RaftMessage),
    /// Only the leader renews leases, so other members forward these calls.
    Renew {
        call: u64,
        lease: LeaseId,
    },
    Renewed {
        call: u64,
        succeeded: bool,
    },
}

impl SimNode for ZooKeeperNode {
    type Message = PeerMessage;
    type Request = Segment;
    type Response = Segment;
    type Clients = Vec<client::ZooKeeperClient>;

    fn open(
        setup: &NodeSetup<'_>,
        observer: &mut MemberObserver<'_>,
        now: Time,
        disk: &ModelDisk,
    ) -> Result<Self, NodeOpenError> {
        let store = StoreNode::open(setup, observer, now, disk)?;
        Ok(Self { store, driver: FrontDriver::new(setup, now), sockets: ServerSockets::default() })
    }

    fn handle(
        &mut self,
        observer: &mut MemberObserver<'_>,
        now: Time,
        wall: Time,
        input: NodeInput<Self>,
    ) {
        if let Some(input) = self.route_input(now, input) {
            self.store.handle(observer, now, wall, input);
        }
        for request in self.driver.run(now, wall) {
            let input = NodeInput::Request { client: LOCAL_FRONT, request };
            self.store.handle(observer, now, wall, input);
        }
    }

    fn flush(
        &mut self,
        observer: &mut MemberObserver<'_>,
        now: Time,
        effects: &mut Vec<NodeEffect<Self>>,
    ) {
        let mut store_effects = Vec::new();
        self.store.flush(observer, now, &mut store_effects);
        for effect in store_effects {
            effects.extend(self.route_effect(now, effect));
        }
        effects.extend(self.driver.forwarded.drain(..).map(|(to, message)| send(to, message)));
        self.sockets.flush(&mut self.driver.server, now, observer.at, effects);
    }

    fn next_timeout(&self) -> Option<Time> {
        self.store.next_timeout().into_iter().chain(self.driver.next_timeout()).min()
    }

    fn status(&self) -> SimNodeStatus {
        self.store.status()
    }

    fn membership(&self) -> Option<&Membership> {
        self.store.membership()
    }

    fn committed_membership(&self) -> Option<&Membership> {
        self.store.committed_membership()
    }

    fn raft(&self) -> Option<&Raft> {
        self.store.raft()
    }

    fn raft_message(message: &PeerMessage) -> Option<&RaftMessage> {
        if let PeerMessage::Raft(message) = message { Some(message) } else { None }
    }

    fn revision(&self) -> Revision {
        self.store.revision()
    }

    fn end_state(&self, drive: &SimDrive) -> Option<MemberEndState> {
        self.store.end_state(drive)
    }

    fn restore_commit(&mut self, committed: LogPosition) {
        self.store.restore_commit(committed);
    }

    fn on_released(observer: &mut MemberObserver<'_>, to: MemberId, message: &PeerMessage) {
        if let PeerMessage::Raft(message) = message {
            StoreNode::on_released(observer, to, message);
        }
    }

    fn may_duplicate(packet: &Packet<Self>) -> bool {
        matches!(packet, Packet::Message(_))
    }

    fn fingerprint(packet: &Packet<Self>) -> u64 {
        match packet {
            Packet::Message(message) => match &**message {
                PeerMessage::Raft(message) => message.term.get(),
                PeerMessage::Renew { call, .. } | PeerMessage::Renewed { call, .. } => *call,
            },
            Packet::Request(segment) | Packet::Response(segment) => checksum(0, &segment.bytes),
        }
    }

    fn label(packet: &Packet<Self>) -> String {
        match packet {
            Packet::Message(message) => match &**message {
                PeerMessage::Raft(message) => message_label(message),
                PeerMessage::Renew { .. } => "keep-alive".into(),
                PeerMessage::Renewed { succeeded: true, .. } => "renewed".into(),
                PeerMessage::Renewed { .. } => "not renewed".into(),
            },
            Packet::Request(segment) | Packet::Response(segment) => segment.label(),
        }
    }
}

impl ZooKeeperNode {
    /// Handles an input of the front, or returns the input for the store.
    fn route_input(&mut self, now: Time, input: NodeInput<Self>) -> Option<NodeInput<StoreNode>> {
        Some(match input {
            NodeInput::Admin { token, action } => NodeInput::Admin { token, action },
            NodeInput::DiskDone { lane, ticket } => NodeInput::DiskDone { lane, ticket },
            NodeInput::DiskFailed { reason } => NodeInput::DiskFailed { reason },
            NodeInput::DiskRead { ticket, bytes } => NodeInput::DiskRead { ticket, bytes },
            NodeInput::Receive { from, message } => match *message {
                PeerMessage::Raft(message) => {
                    NodeInput::Receive { from, message: Box::new(message) }
                }
                PeerMessage::Renew { call, lease } => NodeInput::Request {
                    client: NodeId::try_from(from.get()).expect("member count is small"),
                    request: SimRequest {
                        request_id: call,
                        body: SimRequestBody::KeepAlive { lease },
                    },
                },
                PeerMessage::Renewed { call, succeeded } => {
                    self.driver.finish_renewal(now, call, succeeded);
                    return None;
                }
            },
            NodeInput::Request { client, request } => {
                self.sockets.receive(&mut self.driver.server, now, client, request);
                return None;
            }
            NodeInput::SnapshotFailed { ticket, failure } => {
                NodeInput::SnapshotFailed { ticket, failure }
            }
            NodeInput::Timeout => {
                self.store.next_timeout().filter(|due| *due <= now)?;
                NodeInput::Timeout
            }
        })
    }

    /// Passes a response of the store to the front, or returns the effect for the simulator.
    fn route_effect(
        &mut self,
        now: Time,
        effect: NodeEffect<StoreNode>,
    ) -> Option<NodeEffect<Self>> {
        Some(match effect {
            NodeEffect::AdminResult { token, succeeded } => {
                NodeEffect::AdminResult { token, succeeded }
            }
            NodeEffect::Decided { slot, value } => NodeEffect::Decided { slot, value },
            NodeEffect::Disk(job) => NodeEffect::Disk(job),
            NodeEffect::DiskRead { ticket, file, offset, len } => {
                NodeEffect::DiskRead { ticket, file, offset, len }
            }
            NodeEffect::Halt { reason } => NodeEffect::Halt { reason },
            NodeEffect::Respond { client: LOCAL_FRONT, response } => {
                self.driver.queue_response(now, response);
                return None;
            }
            NodeEffect::Respond { client, response: SimResponse { request_id, body } } => {
                let SimResponseBody::Result(result) = body else { return None };
                let succeeded = driver::renewal_outcome(&result)?;
                let to = MemberId::new(client.into());
                send(to, PeerMessage::Renewed { call: request_id, succeeded })
            }
            NodeEffect::Send { to, message, after } => {
                NodeEffect::Send { to, message: Box::new(PeerMessage::Raft(*message)), after }
            }
        })
    }
}

fn send(to: MemberId, message: PeerMessage) -> NodeEffect<ZooKeeperNode> {
    NodeEffect::Send { to, message: Box::new(message), after: None }
}
