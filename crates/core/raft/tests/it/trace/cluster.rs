//! An in-memory cluster driven by the commands of a trace file.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

use synod_base::{Bytes, HardState, LogIndex, LogPosition, MemberId, Term, Ticket, Time, checksum};
use synod_raft::{
    EntryPayload, LogEntry, Membership, MembershipChange, PersistRequest, Raft, RaftCommand,
    RaftInput, RaftMessage, RaftOptions, RaftOutput, RaftToken, RestoredState, SnapshotMeta,
};

use super::print;

type TraceResult<T> = Result<T, String>;

/// The size of every snapshot.
const SNAPSHOT_BYTES: usize = 20;
const CHUNK_BYTES: u32 = 8;

#[derive(Default)]
pub(crate) struct TraceCluster {
    now: Time,
    nodes: BTreeMap<MemberId, TraceMember>,
    /// Messages in flight as `(from, to, message)`, in send order.
    messages: Vec<(MemberId, MemberId, RaftMessage)>,
    last_token: u64,
    /// Whether members send one entry at a time.
    has_small_messages: bool,
    trace: String,
}

/// A member with its disk and pending writes.
struct TraceMember {
    raft: Option<Raft>,
    disk: TraceDisk,
    pending_writes: Vec<PersistRequest>,
    /// Messages that wait for a ticket.
    held_messages: Vec<(Ticket, MemberId, RaftMessage)>,
    applied: LogIndex,
}

/// The state that survives a crash.
#[derive(Clone)]
struct TraceDisk {
    hard_state: HardState,
    entries: Vec<LogEntry>,
    snapshot: Option<SnapshotMeta>,
    membership: Membership,
    lost_up_to: LogPosition,
}

impl TraceCluster {
    /// Runs a command and returns its trace.
    ///
    /// - `members n1 n2 n3`: declares the voters of a new cluster; `open` starts them.
    /// - `log n1 term 3 vote n1 entries 1 1 2`: fills a member's disk, listing entries by term.
    /// - `unknown n1 4@2`: marks acknowledged entries up to this position as possibly lost.
    /// - `new n4`: declares a member that is not in the cluster yet.
    /// - `open n1 ...`: starts the given members, or all of them.
    /// - `crash n1`: stops a member and discards its pending writes.
    /// - `timeout n1`: advances the clock to the member's next timer and fires it.
    /// - `sleep 100ms`: advances the clock without firing timers.
    /// - `sync n1`: completes pending writes and releases the messages that waited for them.
    /// - `deliver [n1->n2]`, `drop [n1->n2]`: delivers or drops messages in flight, in order.
    /// - `settle`: repeats `sync` and `deliver` until the cluster is idle.
    /// - `propose n1 x y`, `read n1`, `transfer n1 [n2]`, `cut n1` (creates a snapshot).
    /// - `change n1 add n4 | promote n4 | remove n2 | replace n1 n2`.
    /// - `small-messages`: members opened from now on send one entry at a time.
    /// - `status`: prints every member's state.
    pub(crate) fn run(&mut self, command: &str) -> TraceResult<String> {
        let words: Vec<&str> = command.split_whitespace().collect();
        let (verb, args) = words.split_first().ok_or("an empty command")?;
        match *verb {
            "members" => self.add_voters(args)?,
            "log" => self.set_log(args)?,
            "unknown" => self.node(args, 0)?.disk.lost_up_to = parse_position(word(args, 1)?)?,
            "new" => self.add_node(parse_member(word(args, 0)?)?, Membership::default()),
            "open" => self.open(args)?,
            "crash" => {
                let node = self.node(args, 0)?;
                node.raft = None;
                node.pending_writes.clear();
                node.held_messages.clear();
            }
            "timeout" => {
                let id = parse_member(word(args, 0)?)?;
                let due = self.raft(id)?.next_timeout().ok_or("no timer is set")?;
                self.now = self.now.max(due);
                self.step(id, RaftInput::Timeout)?;
            }
            "sleep" => {
                let millis = word(args, 0)?.strip_suffix("ms").ok_or("expected milliseconds")?;
                self.now = self.now + Duration::from_millis(parse_number(millis)?);
            }
            "sync" => {
                self.sync(parse_member(word(args, 0)?)?)?;
            }
            "deliver" => {
                let messages = self.take_messages(args)?;
                for (from, to, message) in messages {
                    self.deliver(from, to, message)?;
                }
            }
            "drop" => {
                for (from, to, message) in self.take_messages(args)? {
                    let (from, to) = (print::member_name(from), print::member_name(to));
                    self.print_line(&format!("lost {from} -> {to} {}", print::message(&message)));
                }
            }
            "settle" => self.settle()?,
            "propose" => {
                let id = parse_member(word(args, 0)?)?;
                let commands = &args[1..];
                let now = self.now;
                let tokens: Vec<RaftToken> = commands.iter().map(|_| self.token()).collect();
                let raft = self.raft(id)?;
                for (token, command) in tokens.into_iter().zip(commands) {
                    raft.handle(now, RaftInput::Propose { token, command: Bytes::from(*command) });
                }
                let outputs = raft.flush(now);
                self.execute(id, outputs)?;
            }
            "read" => {
                let token = self.token();
                self.step(parse_member(word(args, 0)?)?, RaftInput::Read { token })?;
            }
            "transfer" => {
                let token = self.token();
                let to = args.get(1).map(|to| parse_member(to)).transpose()?;
                self.step(
                    parse_member(word(args, 0)?)?,
                    RaftInput::TransferLeadership { token, to },
                )?;
            }
            "cut" => self.create_snapshot(parse_member(word(args, 0)?)?)?,
            "change" => {
                let token = self.token();
                let change = parse_change(&args[1..])?;
                self.step(
                    parse_member(word(args, 0)?)?,
                    RaftInput::ChangeMembership { token, change },
                )?;
            }
            "small-messages" => self.has_small_messages = true,
            "status" => self.print_status(),
            other => return Err(format!("no such command: {other}")),
        }
        Ok(std::mem::take(&mut self.trace))
    }

    fn add_voters(&mut self, words: &[&str]) -> TraceResult<()> {
        let members =
            words.iter().map(|word| parse_member(word)).collect::<TraceResult<Vec<_>>>()?;
        let membership = Membership::new(members.iter().copied());
        for id in members {
            self.add_node(id, membership.clone());
        }
        Ok(())
    }

    fn add_node(&mut self, id: MemberId, membership: Membership) {
        let disk = TraceDisk {
            hard_state: HardState::default(),
            entries: Vec::new(),
            snapshot: None,
            membership,
            lost_up_to: LogPosition::ZERO,
        };
        let node = TraceMember {
            raft: None,
            disk,
            pending_writes: vec![],
            held_messages: vec![],
            applied: LogIndex::ZERO,
        };
        self.nodes.insert(id, node);
    }

    fn set_log(&mut self, words: &[&str]) -> TraceResult<()> {
        let node = self.node(words, 0)?;
        let mut words = words[1..].iter();
        while let Some(word) = words.next() {
            match *word {
                "term" => {
                    let term = words.next().ok_or("expected a term")?;
                    node.disk.hard_state.term = Term::new(parse_number(term)?);
                }
                "vote" => {
                    let vote = words.next().ok_or("expected a member")?;
                    node.disk.hard_state.vote = Some(parse_member(vote)?);
                }
                "entries" => {
                    for term in words.by_ref() {
                        let index = LogIndex::new(node.disk.entries.len() as u64 + 1);
                        let position = LogPosition::new(Term::new(parse_number(term)?), index);
                        let text = format!("{index}of{term}");
                        let bytes = Bytes::from(text.as_str());
                        let payload =
                            EntryPayload::Command(RaftCommand { token: RaftToken::new(0), bytes });
                        node.disk.entries.push(LogEntry { position, payload });
                    }
                }
                other => return Err(format!("expected term, vote or entries, not {other}")),
            }
        }
        Ok(())
    }

    fn open(&mut self, words: &[&str]) -> TraceResult<()> {
        let ids: Vec<MemberId> = match words {
            [] => self.nodes.keys().copied().collect(),
            words => words.iter().map(|word| parse_member(word)).collect::<TraceResult<_>>()?,
        };
        for id in ids {
            let options = RaftOptions {
                election_timeout: Duration::from_millis(100),
                heartbeat_interval: Duration::from_millis(10),
                append_bytes_max: if self.has_small_messages { 1 } else { 1 << 20 },
                in_flight_max: if self.has_small_messages { 1 } else { 64 },
                retained_bytes_max: 0,
                snapshot_chunk_bytes: CHUNK_BYTES,
                snapshot_window: 1,
                ..RaftOptions::default()
            };
            let now = self.now;
            let node = self.nodes.get_mut(&id).ok_or("no such member")?;
            let disk = node.disk.clone();
            node.applied =
                disk.snapshot.as_ref().map_or(LogIndex::ZERO, |snapshot| snapshot.position.index);
            let restored = RestoredState {
                id,
                hard_state: disk.hard_state,
                snapshot: disk.snapshot,
                membership: disk.membership,
                entries: disk.entries,
                lost_up_to: disk.lost_up_to,
            };
            let (raft, outputs) = Raft::open(now, options, id.get(), restored);
            node.raft = Some(raft);
            self.execute(id, outputs)?;
        }
        Ok(())
    }

    fn settle(&mut self) -> TraceResult<()> {
        for _ in 0..1000 {
            let mut is_idle = true;
            for id in self.nodes.keys().copied().collect::<Vec<_>>() {
                is_idle &= !self.sync(id)?;
            }
            for (from, to, message) in std::mem::take(&mut self.messages) {
                is_idle = false;
                self.deliver(from, to, message)?;
            }
            if is_idle {
                return Ok(());
            }
        }
        Err("the cluster did not become idle".to_owned())
    }

    fn sync(&mut self, id: MemberId) -> TraceResult<bool> {
        let node = self.nodes.get_mut(&id).ok_or("no such member")?;
        let Some(ticket) = node.pending_writes.last().map(|persist| persist.ticket) else {
            return Ok(false);
        };
        for persist in node.pending_writes.drain(..) {
            node.disk.apply(persist);
        }
        let (released, held) = std::mem::take(&mut node.held_messages)
            .into_iter()
            .partition::<Vec<_>, _>(|(after, ..)| *after <= ticket);
        node.held_messages = held;
        self.messages.extend(released.into_iter().map(|(_, to, message)| (id, to, message)));
        self.step(id, RaftInput::Durable { ticket })?;
        Ok(true)
    }

    fn deliver(&mut self, from: MemberId, to: MemberId, message: RaftMessage) -> TraceResult<()> {
        if self.nodes.get(&to).is_some_and(|node| node.raft.is_some()) {
            self.step(to, RaftInput::Receive { from, message })
        } else {
            Ok(())
        }
    }

    fn create_snapshot(&mut self, id: MemberId) -> TraceResult<()> {
        let node = self.nodes.get_mut(&id).ok_or("no such member")?;
        let raft = node.raft.as_ref().ok_or("the member is down")?;
        let position = raft.position_of(node.applied).ok_or("nothing is applied")?;
        let snapshot = SnapshotMeta {
            position,
            membership: raft.membership().clone(),
            len: SNAPSHOT_BYTES as u64,
            checksum: checksum(0, &snapshot_bytes(position)),
        };
        node.disk.entries.retain(|entry| entry.index() > position.index);
        node.disk.snapshot = Some(snapshot.clone());
        self.step(id, RaftInput::SnapshotCreated { snapshot })
    }

    fn step(&mut self, id: MemberId, input: RaftInput) -> TraceResult<()> {
        let now = self.now;
        let outputs = self.raft(id)?.step(now, input);
        self.execute(id, outputs)
    }

    fn execute(&mut self, id: MemberId, outputs: Vec<RaftOutput>) -> TraceResult<()> {
        for output in outputs {
            self.print_line(&format!("{} {}", print::member_name(id), print::output(&output)));
            let node = self.nodes.get_mut(&id).expect("member exists");
            match output {
                RaftOutput::Apply { entries } => {
                    let index = entries.last().expect("never empty").index();
                    node.applied = index;
                    self.step(id, RaftInput::Applied { index })?;
                }
                RaftOutput::InstallSnapshot { snapshot } => {
                    node.applied = snapshot.position.index;
                    node.disk.snapshot = Some(snapshot);
                }
                RaftOutput::Persist(persist) => node.pending_writes.push(persist),
                RaftOutput::ReadSnapshot { to, snapshot, offset, len } => {
                    let content = snapshot_bytes(snapshot);
                    let start = usize::try_from(offset).expect("fits in usize").min(content.len());
                    let end = (start + len as usize).min(content.len());
                    let bytes = Some(Bytes::from(&content[start..end]));
                    self.step(id, RaftInput::SnapshotChunk { to, snapshot, offset, bytes })?;
                }
                RaftOutput::Send { to, message, after } => match after {
                    Some(after)
                        if node.pending_writes.iter().any(|persist| persist.ticket <= after) =>
                    {
                        node.held_messages.push((after, to, message));
                    }
                    _ => self.messages.push((id, to, message)),
                },
                RaftOutput::WriteSnapshot { snapshot, offset, bytes } => {
                    if offset + bytes.len() as u64 == snapshot.len {
                        let snapshot = snapshot.position;
                        let received = RaftInput::SnapshotReceived { snapshot, is_intact: true };
                        self.step(id, received)?;
                    }
                }
                RaftOutput::Changed { .. }
                | RaftOutput::ReadReady { .. }
                | RaftOutput::Rejected { .. }
                | RaftOutput::Transferred { .. } => {}
            }
        }
        Ok(())
    }

    fn print_status(&mut self) {
        let mut lines = String::new();
        for (id, node) in &self.nodes {
            let name = print::member_name(*id);
            let Some(raft) = &node.raft else {
                writeln!(lines, "{name} down").expect("write to String");
                continue;
            };
            let status = raft.status();
            let role = format!("{:?}", status.role).to_lowercase();
            let vote = status.vote.map(|vote| format!(" vote {}", print::member_name(vote)));
            let vote = vote.unwrap_or_default();
            let leader =
                status.leader.map(|leader| format!(" leader {}", print::member_name(leader)));
            let leader = leader.unwrap_or_default();
            let terms: Vec<String> = (status.first_retained.get()..=status.last.index.get())
                .filter_map(|index| raft.position_of(LogIndex::new(index)))
                .map(|position| position.term.to_string())
                .collect();
            writeln!(
                lines,
                "{name} {role} t{}{vote}{leader} commit {} applied {} log {}..[{}] {}",
                status.term,
                status.commit,
                status.applied,
                status.first_retained,
                terms.join(" "),
                print::membership(raft.membership()),
            )
            .expect("write to String");
        }
        self.trace.push_str(&lines);
    }

    /// Removes and returns the messages in flight that match an `n1->n2` filter, or all of them if
    /// there is no filter.
    fn take_messages(
        &mut self,
        words: &[&str],
    ) -> TraceResult<Vec<(MemberId, MemberId, RaftMessage)>> {
        let mut wanted = Vec::new();
        for word in words {
            let (from, to) = word.split_once("->").ok_or("expected n1->n2")?;
            let parse_endpoint =
                |name: &str| if name == "*" { Ok(None) } else { parse_member(name).map(Some) };
            wanted.push((parse_endpoint(from)?, parse_endpoint(to)?));
        }
        let is_wanted = |from: MemberId, to: MemberId| {
            wanted.is_empty()
                || wanted.iter().any(|(wanted_from, wanted_to)| {
                    wanted_from.is_none_or(|wanted| wanted == from)
                        && wanted_to.is_none_or(|wanted| wanted == to)
                })
        };
        let (taken, remaining) = std::mem::take(&mut self.messages)
            .into_iter()
            .partition(|(from, to, _)| is_wanted(*from, *to));
        self.messages = remaining;
        Ok(taken)
    }

    fn node(&mut self, words: &[&str], index: usize) -> TraceResult<&mut TraceMember> {
        let id = parse_member(word(words, index)?)?;
        self.nodes.get_mut(&id).ok_or_else(|| format!("there is no {}", print::member_name(id)))
    }

    fn raft(&mut self, id: MemberId) -> TraceResult<&mut Raft> {
        let node = self.nodes.get_mut(&id).ok_or("no such member")?;
        node.raft.as_mut().ok_or_else(|| format!("{} is down", print::member_name(id)))
    }

    fn token(&mut self) -> RaftToken {
        self.last_token += 1;
        RaftToken::new(self.last_token)
    }

    fn print_line(&mut self, line: &str) {
        self.trace.push_str(line);
        self.trace.push('\n');
    }
}

impl TraceDisk {
    fn apply(&mut self, persist: PersistRequest) {
        if let Some(state) = persist.hard_state {
            self.hard_state = state;
        }
        if let Some(last) = persist.truncate_to {
            let is_in_log = self.entries.iter().any(|entry| entry.position == last);
            let keeps_prefix = is_in_log
                || self.snapshot.as_ref().is_some_and(|snapshot| snapshot.position == last);
            self.entries.retain(|entry| keeps_prefix && entry.index() <= last.index);
        }
        if persist.is_repaired {
            self.lost_up_to = LogPosition::ZERO;
        }
        self.entries.extend(persist.entries);
    }
}

/// Returns snapshot bytes that vary with the offset and the log position.
fn snapshot_bytes(position: LogPosition) -> Vec<u8> {
    (0..SNAPSHOT_BYTES).map(|index| (index as u64 + position.index.get()) as u8).collect()
}

fn parse_change(words: &[&str]) -> TraceResult<MembershipChange> {
    let member_at = |index: usize| parse_member(word(words, index)?);
    match word(words, 0)? {
        "add" => member_at(1).map(MembershipChange::AddLearner),
        "promote" => member_at(1).map(MembershipChange::Promote),
        "remove" => member_at(1).map(MembershipChange::Remove),
        "replace" => {
            let voters =
                words[1..].iter().map(|word| parse_member(word)).collect::<TraceResult<_>>()?;
            Ok(MembershipChange::Replace { voters })
        }
        other => Err(format!("no such change: {other}")),
    }
}

fn word<'a>(words: &[&'a str], index: usize) -> TraceResult<&'a str> {
    words.get(index).copied().ok_or_else(|| "missing argument".to_owned())
}

fn parse_member(name: &str) -> TraceResult<MemberId> {
    let number = name.strip_prefix('n').and_then(|number| number.parse().ok());
    number.map(MemberId::new).ok_or_else(|| format!("expected a member such as n1, not {name}"))
}

fn parse_position(text: &str) -> TraceResult<LogPosition> {
    let (index, term) = text.split_once('@').ok_or("expected index@term")?;
    Ok(LogPosition::new(Term::new(parse_number(term)?), LogIndex::new(parse_number(index)?)))
}

fn parse_number(text: &str) -> TraceResult<u64> {
    text.parse().map_err(|_| format!("expected a number, not {text}"))
}
