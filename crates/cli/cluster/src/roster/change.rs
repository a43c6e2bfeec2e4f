//! Roster changes. Each operator computes the next roster independently, so the result must be
//! deterministic.

use clap::{Args, Subcommand, ValueEnum};
use synod_crypto::ed25519::is_weak;
use synod_datadir::is_address;
use synod_operation::{Failure, FailureKind};
use synod_pbft::{AccessLevel, Epoch, EpochChain, PublicKey, Roster, RosterClient, RosterMember};

#[derive(Clone, Debug, Subcommand)]
pub(super) enum RosterChangeCommand {
    /// Endorse a new member
    AddMember(NewMemberArgs),
    /// Endorse the removal of a member; at least four must stay
    RemoveMember {
        /// The member's name
        name: String,
    },
    /// Endorse a new member in the place of another, in one step
    ReplaceMember {
        /// The name of the member that leaves
        old: String,
        #[command(flatten)]
        new: NewMemberArgs,
    },
    /// Endorse a new key for a member
    SetKey {
        /// The member's name
        name: String,
        /// The new public key, from `synod keygen`
        #[arg(long, value_parser = parse_key, value_name = "PUBLIC_KEY")]
        key: PublicKey,
    },
    /// Endorse new addresses for a member
    SetAddress {
        /// The member's name
        name: String,
        /// The address at which other members reach the member
        #[arg(long, value_parser = parse_address, value_name = "HOST:PORT", required_unless_present = "client")]
        peer: Option<String>,
        /// The address at which clients reach the member's native port
        #[arg(long, value_parser = parse_address, value_name = "HOST:PORT")]
        client: Option<String>,
    },
    /// Endorse a new client
    AddClient {
        /// The client's name
        #[arg(value_parser = parse_line)]
        name: String,
        /// Its public key, from `synod keygen`
        #[arg(long, value_parser = parse_key, value_name = "PUBLIC_KEY")]
        key: PublicKey,
        /// The client's access level
        #[arg(long, value_enum)]
        access: AccessArg,
    },
    /// Endorse the removal of a client
    RemoveClient {
        /// The client's name
        name: String,
    },
}

#[derive(Clone, Debug, Args)]
pub(super) struct NewMemberArgs {
    /// The new member's name
    #[arg(value_parser = parse_line)]
    name: String,

    /// Its public key, from `synod keygen`
    #[arg(long, value_parser = parse_key, value_name = "PUBLIC_KEY")]
    key: PublicKey,

    /// The address at which other members reach the member
    #[arg(long, value_parser = parse_address, value_name = "HOST:PORT")]
    peer: String,

    /// The address at which clients reach the member's native port
    #[arg(long, value_parser = parse_address, value_name = "HOST:PORT")]
    client: String,

    /// The member's operator
    #[arg(long, value_parser = parse_line, value_name = "NAME")]
    operator: Option<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum AccessArg {
    /// Only read
    Read,
    /// Read and write
    Write,
}

/// The next roster while it is being edited.
struct RosterDraft<'a> {
    epochs: &'a EpochChain,
    members: Vec<RosterMember>,
    clients: Vec<RosterClient>,
}

impl RosterChangeCommand {
    /// Returns the current roster with this change. The roster is unchanged if the change is
    /// already in force.
    pub(super) fn next_roster(&self, epochs: &EpochChain) -> Result<Roster, Failure> {
        let current = &epochs.current().roster;
        let (members, clients) = (current.members().to_vec(), current.clients().to_vec());
        let mut draft = RosterDraft { epochs, members, clients };
        match self {
            Self::AddMember(new) => draft.add_member(new.to_member())?,
            Self::RemoveMember { name } => draft.remove_member(name)?,
            Self::ReplaceMember { old, new } => draft.replace_member(old, new.to_member())?,
            Self::SetKey { name, key } => draft.set_key(name, *key)?,
            Self::SetAddress { name, peer, client } => {
                let member = draft.member_mut(name)?;
                member.peer_address = peer.as_ref().unwrap_or(&member.peer_address).clone();
                member.client_address = client.as_ref().unwrap_or(&member.client_address).clone();
            }
            Self::AddClient { name, key, access } => {
                draft.add_client(RosterClient {
                    name: name.clone(),
                    key: *key,
                    access: (*access).into(),
                })?;
            }
            Self::RemoveClient { name } => draft.remove_client(name)?,
        }
        draft.check_new_keys()?;
        let next = Roster::new(current.cluster().to_owned(), draft.members, draft.clients)
            .map_err(|error| not_endorsed(FailureKind::Conflict, &error.to_string()))?;
        match synod_pbft_client::duplicate_address(&next) {
            Some(problem) => Err(not_endorsed(FailureKind::Conflict, &problem)),
            None => Ok(next),
        }
    }

    /// Returns the operator's next step once the change is in force.
    pub(super) fn next_step(&self) -> Option<String> {
        let start = |name: &str| {
            format!(
                "write the roster with `synod roster export FILE`, and start {name} with `synod server \
                 --consensus pbft --roster FILE --signing-key KEY`"
            )
        };
        Some(match self {
            Self::AddMember(new) => start(&new.name),
            Self::RemoveMember { name } => format!("stop {name}, and delete its data directory"),
            Self::ReplaceMember { old, new } => format!("stop {old}, {}", start(&new.name)),
            Self::SetKey { name, .. } => format!(
                "write the roster with `synod roster export FILE`, and restart {name} with that file \
                 and the new --signing-key; it has no vote until then"
            ),
            Self::SetAddress { name, .. } => format!(
                "write the roster with `synod roster export FILE`, and restart {name} with that file \
                 at its new address"
            ),
            Self::AddClient { name, .. } => {
                format!("give {name} the roster that `synod roster export FILE` writes")
            }
            Self::RemoveClient { .. } => return None,
        })
    }
}

impl RosterDraft<'_> {
    fn add_member(&mut self, new: RosterMember) -> Result<(), Failure> {
        match self.members.iter().find(|member| member.name == new.name) {
            Some(member) if *member == new => {}
            Some(RosterMember { name, .. }) => {
                let reason = format!(
                    "{name} is a member already, with another key, address or operator; `synod roster \
                     set-key`, `set-address` or `replace-member` changes it"
                );
                return Err(not_endorsed(FailureKind::Conflict, &reason));
            }
            None => self.members.push(new),
        }
        Ok(())
    }

    /// Removes a member, and any client entry with its key.
    fn remove_member(&mut self, name: &str) -> Result<(), Failure> {
        if !self.any_roster(|roster| roster.members().iter().any(|member| member.name == name)) {
            return Err(not_found("member", name));
        }
        let removed_key =
            self.members.iter().find(|member| member.name == name).map(|member| member.key);
        self.members.retain(|member| Some(member.key) != removed_key);
        self.clients.retain(|client| Some(client.key) != removed_key);
        Ok(())
    }

    fn replace_member(&mut self, old: &str, new: RosterMember) -> Result<(), Failure> {
        // A member may be replaced under its own name.
        if old != new.name || !self.members.contains(&new) {
            self.remove_member(old)?;
        }
        self.add_member(new)
    }

    /// Replaces a member's key, and transfers the old key's client rights to the new one.
    fn set_key(&mut self, name: &str, key: PublicKey) -> Result<(), Failure> {
        let is_member = self.members.iter().any(|member| member.name == name);
        if !is_member && self.clients.iter().any(|client| client.name == name) {
            let reason = format!(
                "{name} is a client, not a member; to change its key, run `synod roster \
                 remove-client {name}`, and then `add-client` with the new key"
            );
            return Err(not_endorsed(FailureKind::NotFound, &reason));
        }
        let old = std::mem::replace(&mut self.member_mut(name)?.key, key);
        self.clients
            .iter_mut()
            .filter(|client| client.key == old)
            .for_each(|client| client.key = key);
        Ok(())
    }

    fn add_client(&mut self, new: RosterClient) -> Result<(), Failure> {
        match self.clients.iter().find(|client| client.name == new.name) {
            Some(client) if *client == new => {}
            Some(RosterClient { name, .. }) => {
                let reason = format!(
                    "{name} is a client already, with another key or access; remove it first \
                     with `synod roster remove-client`"
                );
                return Err(not_endorsed(FailureKind::Conflict, &reason));
            }
            None => self.clients.push(new),
        }
        Ok(())
    }

    fn remove_client(&mut self, name: &str) -> Result<(), Failure> {
        if !self.any_roster(|roster| roster.clients().iter().any(|client| client.name == name)) {
            return Err(not_found("client", name));
        }
        self.clients.retain(|client| client.name != name);
        Ok(())
    }

    /// Rejects a new member key that is a client's or was retired, since another party may hold it.
    fn check_new_keys(&self) -> Result<(), Failure> {
        let current = &self.epochs.current().roster;
        let keys = self.members.iter().map(|member| member.key);
        for key in keys.filter(|key| current.member_by_key(*key).is_none()) {
            let problem = match current.clients().iter().find(|client| client.key == key) {
                Some(client) => format!("belongs to the client {}", client.name),
                None if self.any_roster(|roster| roster.access(key).is_some()) => {
                    "was retired by an earlier change".to_owned()
                }
                None => continue,
            };
            let reason =
                format!("the key {key:?} {problem}; make a new one with `synod keygen FILE`");
            return Err(not_endorsed(FailureKind::Conflict, &reason));
        }
        Ok(())
    }

    fn member_mut(&mut self, name: &str) -> Result<&mut RosterMember, Failure> {
        let found = self.members.iter_mut().find(|member| member.name == name);
        found.ok_or_else(|| not_found("member", name))
    }

    /// Returns whether any past or current roster satisfies `predicate`. Distinguishes a completed
    /// removal from a mistyped name.
    fn any_roster(&self, predicate: impl Fn(&Roster) -> bool) -> bool {
        let mut committees = (0..).map_while(|epoch| self.epochs.get(Epoch::new(epoch)));
        committees.any(|committee| predicate(&committee.roster))
    }
}

impl NewMemberArgs {
    fn to_member(&self) -> RosterMember {
        RosterMember {
            id: RosterMember::id_of(&self.name),
            name: self.name.clone(),
            key: self.key,
            peer_address: self.peer.clone(),
            client_address: self.client.clone(),
            operator: self.operator.clone().unwrap_or_default(),
        }
    }
}

impl From<AccessArg> for AccessLevel {
    fn from(access: AccessArg) -> Self {
        match access {
            AccessArg::Read => Self::Read,
            AccessArg::Write => Self::Write,
        }
    }
}

fn not_found(role: &str, name: &str) -> Failure {
    not_endorsed(
        FailureKind::NotFound,
        &format!("there is no {role} {name}; `synod roster show` lists them"),
    )
}

fn not_endorsed(kind: FailureKind, reason: &str) -> Failure {
    Failure::new(kind, format!("nothing was endorsed: {reason}"))
}

fn parse_key(text: &str) -> Result<PublicKey, &'static str> {
    match PublicKey::from_hex(text) {
        Some(key) if is_weak(&key.0) => {
            Err("weak public key, for which anyone or no one can sign; create a key with `synod \
                 keygen`")
        }
        Some(key) => Ok(key),
        None => Err("a public key has 64 hexadecimal digits; `synod keygen --show FILE` prints it"),
    }
}

fn parse_line(text: &str) -> Result<String, &'static str> {
    let is_valid = !text.is_empty() && !text.contains(char::is_control);
    is_valid.then(|| text.to_owned()).ok_or("expected one line of printable text")
}

fn parse_address(text: &str) -> Result<String, &'static str> {
    let is_valid = is_address(text) && text.chars().all(|ch| ch.is_ascii_graphic());
    is_valid.then(|| text.to_owned()).ok_or("expected HOST:PORT, without a scheme")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member_args(number: u8) -> NewMemberArgs {
        let name = format!("n{number}");
        let (peer, client) = (format!("{name}:1"), format!("{name}:2"));
        NewMemberArgs { name, key: PublicKey([number; 32]), peer, client, operator: None }
    }

    /// Returns a first epoch with `count` members, of which n1 may write.
    fn initial_epochs(count: u8) -> EpochChain {
        let members = (1..=count).map(|number| member_args(number).to_member()).collect();
        let front = RosterClient {
            name: "front".into(),
            key: member_args(1).key,
            access: AccessLevel::Write,
        };
        EpochChain::new(Roster::new("test".into(), members, vec![front]).unwrap())
    }

    #[test]
    fn retired_key_loses_access() {
        let (epochs, key) = (initial_epochs(5), PublicKey([9; 32]));
        for (change, access) in [
            (RosterChangeCommand::SetKey { name: "n1".into(), key }, Some(AccessLevel::Write)),
            (RosterChangeCommand::RemoveMember { name: "n1".into() }, None),
            (
                RosterChangeCommand::ReplaceMember { old: "n1".into(), new: member_args(9) },
                Some(AccessLevel::Read),
            ),
        ] {
            let next = change.next_roster(&epochs).unwrap();
            assert_eq!(
                (next.access(member_args(1).key), next.access(key)),
                (None, access),
                "{change:?}"
            );
            assert_eq!(epochs.current().roster.check_successor(&next), Ok(()), "{change:?}");
        }
    }

    #[test]
    fn rejects_client_key_for_member() {
        let members = (1..=4).map(|number| member_args(number).to_member()).collect();
        let client = RosterClient {
            name: "billing".into(),
            key: member_args(9).key,
            access: AccessLevel::Read,
        };
        let epochs = EpochChain::new(Roster::new("test".into(), members, vec![client]).unwrap());
        for change in [
            RosterChangeCommand::AddMember(member_args(9)),
            RosterChangeCommand::ReplaceMember { old: "n1".into(), new: member_args(9) },
            RosterChangeCommand::SetKey { name: "n1".into(), key: member_args(9).key },
        ] {
            let failure = change.next_roster(&epochs).unwrap_err();
            assert!(failure.message.contains("the client billing"), "{failure:?}");
        }
    }

    #[test]
    fn repeated_change_is_noop() {
        let epochs = initial_epochs(4);
        for change in [
            RosterChangeCommand::AddMember(member_args(1)),
            RosterChangeCommand::ReplaceMember { old: "n1".into(), new: member_args(1) },
            RosterChangeCommand::SetKey { name: "n1".into(), key: member_args(1).key },
            RosterChangeCommand::SetAddress {
                name: "n1".into(),
                peer: Some("n1:1".into()),
                client: None,
            },
            RosterChangeCommand::AddClient {
                name: "front".into(),
                key: member_args(1).key,
                access: AccessArg::Write,
            },
        ] {
            assert_eq!(change.next_roster(&epochs).unwrap(), epochs.current().roster, "{change:?}");
        }
    }

    #[test]
    fn rejects_invalid_changes() {
        let key = member_args(2).key;
        for (change, kind, part) in [
            (
                RosterChangeCommand::RemoveMember { name: "n1".into() },
                FailureKind::Conflict,
                "needs 4 to",
            ),
            (
                RosterChangeCommand::RemoveMember { name: "n7".into() },
                FailureKind::NotFound,
                "no member n7",
            ),
            (
                RosterChangeCommand::RemoveClient { name: "n1".into() },
                FailureKind::NotFound,
                "no client n1",
            ),
            (
                RosterChangeCommand::SetKey { name: "n1".into(), key },
                FailureKind::Conflict,
                "the same key",
            ),
            (
                RosterChangeCommand::AddMember(NewMemberArgs { key, ..member_args(1) }),
                FailureKind::Conflict,
                "set-key",
            ),
            (
                RosterChangeCommand::SetKey { name: "front".into(), key },
                FailureKind::NotFound,
                "remove-client front",
            ),
            (
                RosterChangeCommand::AddMember(NewMemberArgs {
                    peer: "n2:1".into(),
                    ..member_args(5)
                }),
                FailureKind::Conflict,
                "is both",
            ),
        ] {
            let failure = change.next_roster(&initial_epochs(4)).unwrap_err();
            assert!(failure.kind == kind && failure.message.contains(part), "{failure:?}");
        }
    }
}
