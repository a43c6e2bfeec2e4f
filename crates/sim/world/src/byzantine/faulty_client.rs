//! A client that the roster lists, and that works with the liars. It never waits for a reply.

use synod_base::Time;
use synod_pbft::{Committee, SignedRequest, Signer};
use synod_record::ClientAttack;

use super::keys::{Impostor, Key};
use super::registers::operation;
use super::settings;
use super::stage::{Happening, Packet, Stage};
use crate::keyed::About;
use crate::network::CLIENTS;

#[derive(Default)]
pub(super) struct FaultyClient {
    tricks: Vec<ClientAttack>,
    rounds: u64,
}

impl FaultyClient {
    pub(super) fn begin(&mut self, stage: &mut Stage<'_>, trick: ClientAttack) {
        if self.tricks.is_empty() {
            stage.at(stage.now, Happening::FaultyClient);
        }
        if !self.tricks.contains(&trick) {
            self.tricks.push(trick);
        }
    }

    pub(super) fn act(&mut self, stage: &mut Stage<'_>, committee: &Committee) {
        self.rounds += 1;
        for trick in &self.tricks {
            self.play(stage, committee, *trick);
        }
        stage.after(stage.options.timeout * 2 / 3, Happening::FaultyClient);
    }

    fn play(&self, stage: &mut Stage<'_>, committee: &Committee, trick: ClientAttack) {
        let node = CLIENTS + stage.script.clients;
        let (key, wall) = (Key::new(node, 0), stage.wall());
        let forger = Impostor { own: Key::new(node, 1), victim: key.public_key() };
        let mut dice = stage.keyed.dice(About::Client, u64::from(node), self.rounds);
        let sign = |signer: &dyn Signer, session, timestamp, value| {
            SignedRequest::sign(
                signer,
                committee.cluster,
                session,
                timestamp,
                operation((0, Some(value))),
            )
        };
        let lifetime = u64::try_from(stage.options.request_lifetime.as_nanos()).unwrap_or(0);
        let some_time = (wall.as_nanos() + dice.below(lifetime + 1)).saturating_sub(lifetime / 2);
        let some_time = Time::from_nanos(some_time);
        let chosen = dice.below(committee.roster.members().len() as u64) as usize;
        for (place, to) in settings::numbers(&committee.roster).enumerate() {
            let request = match trick {
                ClientAttack::Chatter => sign(&key, 1, wall, 0),
                ClientAttack::Equivocate => sign(&key, 2, wall, u64::from(place < chosen)),
                ClientAttack::Forge => sign(&forger, 3, wall, 0),
                ClientAttack::Sessions => sign(&key, 10 + self.rounds, some_time, 0),
                ClientAttack::Whisper if place == chosen => sign(&key, 4, wall, 0),
                ClientAttack::Whisper => continue,
            };
            let epoch = committee.epoch;
            stage.send(node, to, Packet::Request { request, epoch, is_alone: false });
        }
    }
}
