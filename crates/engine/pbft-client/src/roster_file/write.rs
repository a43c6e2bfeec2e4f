//! Writes a roster file.

use synod_pbft::{AccessLevel, Epoch, EpochChain, RosterClient, RosterMember};

use crate::text::encode_base64;

/// Serializes `epochs` in the format that [`read_roster`](super::read_roster) reads.
#[must_use]
pub fn write_roster(epochs: &EpochChain) -> String {
    let founders = &epochs.first().roster;
    let mut text = format!("cluster = {}\n", quoted(founders.cluster()));
    let handovers = epochs.handovers_from(Epoch::ZERO);
    if !handovers.is_empty() {
        text += "\n# The tables list the founders. Each handover proves the next roster.\n";
        text += "handovers = [\n";
        text.extend(
            handovers.iter().map(|handover| format!("    \"{}\",\n", encode_base64(handover))),
        );
        text += "]\n";
    }
    text.extend(founders.members().iter().map(member_table));
    text.extend(founders.clients().iter().map(client_table));
    text
}

fn member_table(member: &RosterMember) -> String {
    let mut table = format!(
        "\n[member.{}]\nkey = \"{}\"\npeer = {}\nclient = {}\n",
        toml_key(&member.name),
        member.key,
        quoted(&member.peer_address),
        quoted(&member.client_address),
    );
    if !member.operator.is_empty() {
        table += &format!("operator = {}\n", quoted(&member.operator));
    }
    table
}

fn client_table(client: &RosterClient) -> String {
    let access = match client.access {
        AccessLevel::Read => "read",
        AccessLevel::Write => "write",
    };
    format!(
        "\n[client.{}]\nkey = \"{}\"\naccess = \"{access}\"\n",
        toml_key(&client.name),
        client.key
    )
}

fn toml_key(name: &str) -> String {
    let is_bare = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if is_bare { name.to_owned() } else { quoted(name) }
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}
