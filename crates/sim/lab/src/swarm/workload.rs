//! What clients ask.
//!
//! Keys are few, so that calls meet; values are serials that occur once, so that each read names
//! the write it saw.

use synod_record::{Call, ClientCall, ClientId, Expecting, Span, Timed};

use super::{Setting, lease_ids};
use crate::Profile;
use crate::dice::Dice;

/// What a client may ask.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Append,
    CompareAndPut,
    Compact,
    Delete,
    DeleteSpan,
    Get,
    GetAll,
    GetSpan,
    Lock,
    Put,
    PutBoth,
    PutIfSpan,
    ReadBack,
    ReadOn,
    ReadStream,
    Watch,
    WatchSpan,
}

pub(super) fn calls(
    setting: &Setting,
    operations: Option<u32>,
    dice: &mut Dice,
) -> Vec<Timed<ClientCall>> {
    let drawn = match setting.profile {
        Profile::Liveness => dice.size(20, 200),
        Profile::Byzantine | Profile::Paxos => dice.size(2, 60),
        Profile::Copies
        | Profile::Disk
        | Profile::Keyspace
        | Profile::Membership
        | Profile::Safety
        | Profile::Snapshots
        | Profile::Storage
        | Profile::Strangers
        | Profile::Streams => dice.size(50, 1200),
    };
    let operations = operations.unwrap_or(drawn);
    let keys = dice.count(1, 8);
    let retrying = *dice.pick(&[0, 50, 100, 100]);
    let is_bursty = dice.percent(30);
    let mut serials = 0;
    let (clients, mut calls) = specialists(setting, &mut serials, dice);
    calls.truncate(operations as usize / 2);
    let operations = operations - u32::try_from(calls.len()).expect("half of them at most");
    for client in 0..clients {
        let share = operations / clients + u32::from(client < operations % clients);
        let mut script = ClientScript {
            setting,
            client,
            keys,
            kinds: kinds(setting, dice),
            retries: dice.percent(retrying),
            leases: 0,
            holds: false,
            serials: &mut serials,
        };
        script.write(share, is_bursty, &mut calls, dice);
    }
    calls.sort_by_key(|call: &Timed<ClientCall>| call.at_us);
    calls
}

/// In some profiles the last clients have one job. Returns how many others there are, and the calls of that job.
fn specialists(
    setting: &Setting,
    serials: &mut u64,
    dice: &mut Dice,
) -> (u32, Vec<Timed<ClientCall>>) {
    match setting.profile {
        Profile::Keyspace if setting.clients > lease_ids::CLIENTS => {
            let others = setting.clients - lease_ids::CLIENTS;
            (others, lease_ids::calls(setting, others, serials, dice))
        }
        Profile::Snapshots => {
            // Each keeps one watch, and so is still with a member when that falls behind and gets a snapshot.
            let others = setting.clients.div_ceil(2);
            let watch = |client| {
                let call = Call::Watch { credit: dice.count(1, 16), span: None };
                Timed { at_us: setting.unit_us, what: ClientCall { client, call, retries: true } }
            };
            (others, (others..setting.clients).map(watch).collect())
        }
        _ => (setting.clients, Vec::new()),
    }
}

/// How likely each kind of call is for one client: many do only a few kinds.
fn kinds(setting: &Setting, dice: &mut Dice) -> Vec<(Kind, u32)> {
    let profile = setting.profile;
    if profile == Profile::Paxos {
        return vec![(Kind::Put, 1)];
    }
    if dice.percent(8) {
        // One that knows nothing but what it watches.
        return vec![(Kind::Watch, 1)];
    }
    let all = [
        (Kind::CompareAndPut, 6),
        (Kind::Delete, 4),
        (Kind::Get, 10),
        (Kind::GetAll, 4),
        (Kind::Lock, 3),
        (Kind::Put, 10),
        (Kind::PutBoth, 3),
    ];
    let mut kinds: Vec<(Kind, u32)> =
        all.into_iter().map(|(kind, weight)| (kind, weight * dice.count(0, 3))).collect();
    kinds.push((Kind::Compact, u32::from(dice.percent(25))));
    kinds.push((Kind::Watch, *dice.pick(&[0, 0, 1, 4])));
    kinds.push((Kind::Put, 1));
    if profile == Profile::Keyspace {
        kinds.push((Kind::Compact, dice.count(0, 2)));
        kinds.push((Kind::DeleteSpan, dice.count(0, 3)));
        kinds.push((Kind::GetSpan, 10 * dice.count(0, 3)));
        kinds.push((Kind::PutIfSpan, 6 * dice.count(0, 3)));
        kinds.push((Kind::WatchSpan, *dice.pick(&[0, 1, 4])));
    }
    if setting.has_streams {
        kinds.push((Kind::Append, 20 * dice.count(1, 5)));
        kinds.push((Kind::ReadBack, 5 * dice.count(0, 3)));
        kinds.push((Kind::ReadOn, 10 * dice.count(0, 3)));
        kinds.push((Kind::ReadStream, 10 * dice.count(0, 3)));
    }
    kinds
}

/// One client's calls as they are written.
struct ClientScript<'a> {
    setting: &'a Setting,
    client: ClientId,
    keys: u32,
    kinds: Vec<(Kind, u32)>,
    retries: bool,
    /// How many leases the client has asked for.
    leases: u32,
    /// Whether it thinks that it holds a lock under the newest.
    holds: bool,
    serials: &'a mut u64,
}

impl ClientScript<'_> {
    fn write(
        &mut self,
        count: u32,
        is_bursty: bool,
        calls: &mut Vec<Timed<ClientCall>>,
        dice: &mut Dice,
    ) {
        let span = self.setting.silent_us;
        let is_paxos = self.setting.profile == Profile::Paxos;
        let start_max = self.setting.unit_us * if is_paxos { 1 } else { 2 };
        let start = dice.between(0, start_max);
        let mut mean = (span - start) / u64::from(count + 1);
        if is_paxos {
            // What is asked after the decision is of no interest.
            mean /= 8;
        }
        let mut at = start;
        let mut burst = 0;
        for _ in 0..count {
            if burst > 0 {
                burst -= 1;
            } else if is_bursty {
                burst = dice.between(1, 12);
                at += dice.wait(mean * (burst + 1));
            } else {
                at += dice.wait(mean);
            }
            let call = self.call(dice);
            let what = ClientCall { client: self.client, call, retries: self.retries };
            calls.push(Timed { at_us: at.min(span), what });
        }
    }

    fn call(&mut self, dice: &mut Dice) -> Call {
        let key = dice.count(0, self.keys - 1);
        // Not always: a member's own state may be stale, which only its own oracle judges.
        let linearizable = dice.percent(80);
        match dice.weighted(&self.kinds).expect("every client puts") {
            Kind::Append => self.append(key, dice),
            Kind::CompareAndPut => Call::CompareAndPut { key, serial: self.serial() },
            Kind::Compact => Call::Compact { keep: dice.spread(1, 200) },
            Kind::Delete => Call::Delete { key },
            Kind::DeleteSpan => Call::DeleteSpan { span: self.span(dice) },
            Kind::Get => Call::Get { key, linearizable },
            Kind::GetAll => Call::GetAll { linearizable },
            Kind::GetSpan => self.read_span(linearizable, dice),
            Kind::Lock => self.lock(dice),
            Kind::Put => Call::Put { key, serial: self.serial() },
            Kind::PutBoth if self.keys > 1 => {
                let second = (key + dice.count(1, self.keys - 1)) % self.keys;
                Call::PutBoth { first: key, second, serial: self.serial() }
            }
            Kind::PutBoth => Call::Put { key, serial: self.serial() },
            Kind::PutIfSpan => {
                Call::PutIfSpan { span: self.span(dice), key, serial: self.serial() }
            }
            Kind::ReadBack => {
                Call::ReadBack { stream: key, bytes_max: dice.size(1, 4 << 10), linearizable }
            }
            Kind::ReadOn => Call::ReadOn { bytes_max: dice.size(1, 16 << 10), linearizable },
            Kind::ReadStream => {
                Call::ReadStream { stream: key, bytes_max: dice.size(1, 4 << 10), linearizable }
            }
            Kind::Watch => Call::Watch { credit: dice.count(1, 16), span: None },
            Kind::WatchSpan => {
                Call::Watch { credit: dice.count(1, 16), span: Some(self.span(dice)) }
            }
        }
    }

    /// Most spans end at a key that clients write. Some are empty, or end before they start.
    fn span(&self, dice: &mut Dice) -> Span {
        let start = dice.count(0, self.keys - 1);
        let end_min = if dice.percent(90) { start + 1 } else { 0 };
        Span { start, end: dice.count(end_min, self.keys) }
    }

    /// Earlier revisions reach below those that compaction keeps, and a few lie ahead.
    fn read_span(&self, linearizable: bool, dice: &mut Dice) -> Call {
        let offset = match dice.between(0, 9) {
            0..=3 => None,
            4 => Some(i64::from(dice.count(0, 3))),
            _ => Some(-i64::from(dice.size(1, 256))),
        };
        let limit = dice.percent(25).then(|| dice.count(1, 3) as usize);
        Call::GetSpan { span: self.span(dice), offset, limit, linearizable }
    }

    fn append(&mut self, stream: u32, dice: &mut Dice) -> Call {
        let expect = *dice.pick(&[
            Expecting::Anything,
            Expecting::Anything,
            Expecting::New,
            Expecting::NoneLike,
            Expecting::NoneLike,
            Expecting::Revision,
            Expecting::Revision,
        ]);
        let count = if dice.percent(70) { 1 } else { dice.count(0, 5) };
        let is_once = dice.percent(50) || expect == Expecting::New;
        Call::Append { stream, serial: self.serial(), count, expect, is_once }
    }

    /// The next call in the life of a lock: a lease, the lock, renewals, giving it up.
    fn lock(&mut self, dice: &mut Dice) -> Call {
        // Lease names are the client's own.
        let lease = self.client * 1000 + self.leases;
        let key = dice.count(0, 1);
        match dice.between(0, 9) {
            _ if self.leases == 0 => self.grant(dice),
            0 => self.grant(dice),
            1 => {
                self.holds = false;
                Call::LeaseRevoke { lease }
            }
            2..=4 if self.holds => Call::LeaseKeepAlive { lease },
            5 | 6 if self.holds => {
                self.holds = false;
                Call::Unlock { key }
            }
            _ => {
                self.holds = true;
                Call::Lock { key, lease, serial: self.serial() }
            }
        }
    }

    fn grant(&mut self, dice: &mut Dice) -> Call {
        self.leases += 1;
        self.holds = false;
        let ttl_ms = dice.spread(1, 20) * self.setting.unit_us / 1000;
        Call::LeaseGrant { lease: self.client * 1000 + self.leases, ttl_ms: ttl_ms.max(1) }
    }

    fn serial(&mut self) -> u64 {
        *self.serials += 1;
        *self.serials
    }
}
