//! A Byzantine client that is listed in the roster and colludes with the Byzantine members. It
//! never waits for a reply.

use synod_base::Time;
use synod_pbft::{Committee, SignedRequest, Signer};
use synod_record::ClientAttack;

use super::context::{PbftPacket, PbftSimContext, PbftSimEvent};
use super::keys::{FakeKey, Impostor};
use super::registers::operation;
use super::settings;
use crate::keyed_rng::RngDomain;
use crate::network::FIRST_CLIENT;

#[derive(Default)]
pub(super) struct FaultyClient {
    attacks: Vec<ClientAttack>,
    rounds: u64,
}

impl FaultyClient {
    pub(super) fn start_attack(&mut self, ctx: &mut PbftSimContext<'_>, attack: ClientAttack) {
        if self.attacks.is_empty() {
            ctx.schedule_at(ctx.now, PbftSimEvent::FaultyClientTick);
        }
        if !self.attacks.contains(&attack) {
            self.attacks.push(attack);
        }
    }

    pub(super) fn on_tick(&mut self, ctx: &mut PbftSimContext<'_>, committee: &Committee) {
        self.rounds += 1;
        for attack in &self.attacks {
            self.run_attack(ctx, committee, *attack);
        }
        ctx.schedule_after(ctx.options.timeout * 2 / 3, PbftSimEvent::FaultyClientTick);
    }

    fn run_attack(
        &self,
        ctx: &mut PbftSimContext<'_>,
        committee: &Committee,
        attack: ClientAttack,
    ) {
        let node = FIRST_CLIENT + ctx.script.clients;
        let (key, wall) = (FakeKey::new(node, 0), ctx.wall());
        let forger = Impostor { signing_key: FakeKey::new(node, 1), claimed_key: key.public_key() };
        let mut rng = ctx.rngs.rng(RngDomain::Client, u64::from(node), self.rounds);
        let sign = |signer: &dyn Signer, session, timestamp, value| {
            SignedRequest::sign(
                signer,
                committee.cluster,
                session,
                timestamp,
                operation((0, Some(value))),
            )
        };
        let lifetime = u64::try_from(ctx.options.request_lifetime.as_nanos()).unwrap_or(0);
        let random_time = (wall.as_nanos() + rng.below(lifetime + 1)).saturating_sub(lifetime / 2);
        let random_time = Time::from_nanos(random_time);
        let target_index = rng.below(committee.roster.members().len() as u64) as usize;
        for (index, to) in settings::node_ids(&committee.roster).enumerate() {
            let request = match attack {
                ClientAttack::FillerRequests => sign(&key, 1, wall, 0),
                ClientAttack::Equivocate => sign(&key, 2, wall, u64::from(index < target_index)),
                ClientAttack::Forge => sign(&forger, 3, wall, 0),
                ClientAttack::FloodSessions => sign(&key, 10 + self.rounds, random_time, 0),
                ClientAttack::SendToOneMember if index == target_index => sign(&key, 4, wall, 0),
                ClientAttack::SendToOneMember => continue,
            };
            let epoch = committee.epoch;
            ctx.send(node, to, PbftPacket::Request { request, epoch, is_unicast: false });
        }
    }
}
