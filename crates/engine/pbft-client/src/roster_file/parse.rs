//! Parses a roster file, stopping at the first error.

use std::path::Path;

use synod_crypto::ed25519::is_weak;
use synod_pbft::{AccessLevel, Handover, PublicKey, RosterClient, RosterMember};
use synod_toml::{TomlEntry, TomlNode};

use super::RosterFile;
use crate::text::decode_base64;

pub(super) struct RosterParseError {
    /// The offset in the text.
    pub(super) offset: usize,
    pub(super) problem: String,
}

struct RosterTable<'a> {
    name: &'a str,
    /// The table's name in error messages.
    title: String,
    offset: usize,
    items: &'a TomlNode,
}

pub(super) fn parse_file(path: &Path, text: &str) -> Result<RosterFile, RosterParseError> {
    let document = TomlNode::parse(text).map_err(|error| RosterParseError {
        offset: error.span().map_or(0, |span| span.start),
        problem: format!("invalid TOML: {}", error.message().trim()),
    })?;
    let root = RosterTable { name: "", title: "the roster".into(), offset: 0, items: &document };
    root.check_known_keys(&["cluster", "handovers", "member", "client"])?;
    let cluster = root.required_string("cluster")?.to_owned();
    let (members, clients) = (root.tables("member")?, root.tables("client")?);
    if members.is_empty() {
        return Err(root.error("member", "is missing: add a table `[member.NAME]` for each"));
    }
    check_unique_keys(&members)?;
    check_unique_keys(&clients)?;
    Ok(RosterFile {
        path: path.to_owned(),
        cluster,
        members: members.iter().map(parse_member).collect::<Result<_, _>>()?,
        clients: clients.iter().map(parse_client).collect::<Result<_, _>>()?,
        handovers: parse_handovers(&root)?,
    })
}

fn parse_member(table: &RosterTable<'_>) -> Result<RosterMember, RosterParseError> {
    table.check_known_keys(&["key", "peer", "client", "operator"])?;
    Ok(RosterMember {
        id: RosterMember::id_of(table.name),
        name: table.name.to_owned(),
        key: table.public_key()?,
        peer_address: table.address("peer")?,
        client_address: table.address("client")?,
        operator: table.optional_string("operator")?.unwrap_or_default().to_owned(),
    })
}

fn parse_client(table: &RosterTable<'_>) -> Result<RosterClient, RosterParseError> {
    table.check_known_keys(&["key", "access"])?;
    let access = match table.required_string("access")? {
        "read" => AccessLevel::Read,
        "write" => AccessLevel::Write,
        _ => return Err(table.error("access", "must be \"read\" or \"write\"")),
    };
    Ok(RosterClient { name: table.name.to_owned(), key: table.public_key()?, access })
}

fn parse_handovers(root: &RosterTable<'_>) -> Result<Vec<Handover>, RosterParseError> {
    let Some(item) = root.items.get("handovers") else { return Ok(Vec::new()) };
    let decode = |value: &TomlNode| value.as_str().and_then(decode_base64);
    let handovers = item.as_array().and_then(|values| values.iter().map(decode).collect());
    handovers.ok_or_else(|| root.error("handovers", "is damaged: run `synod roster export` again"))
}

fn check_unique_keys(tables: &[RosterTable<'_>]) -> Result<(), RosterParseError> {
    let mut owners = std::collections::BTreeMap::new();
    for table in tables {
        if let Some(other) = owners.insert(table.public_key()?, &table.title) {
            return Err(
                table.error("key", &format!("is the same as that of {other}: give each its own"))
            );
        }
    }
    Ok(())
}

impl<'a> RosterTable<'a> {
    fn key_offset(&self, key: &str) -> usize {
        self.items.entry(key).map_or(self.offset, |entry| entry.key_span.start)
    }

    fn error(&self, key: &str, problem: &str) -> RosterParseError {
        let problem = format!("`{}` of {} {problem}", key.escape_debug(), self.title);
        RosterParseError { offset: self.key_offset(key), problem }
    }

    fn check_known_keys(&self, keys: &[&str]) -> Result<(), RosterParseError> {
        match self.items.entries().iter().find(|entry| !keys.contains(&entry.key.as_str())) {
            Some(TomlEntry { key, .. }) => {
                Err(self.error(key, &format!("is unknown: the keys are {}", keys.join(", "))))
            }
            None => Ok(()),
        }
    }

    fn optional_string(&self, key: &str) -> Result<Option<&'a str>, RosterParseError> {
        let text = |item: &'a TomlNode| {
            let text = item.as_str().filter(|text| !text.contains(char::is_control));
            text.ok_or_else(|| self.error(key, "must be one line of text in quotes"))
        };
        self.items.get(key).map(text).transpose()
    }

    fn required_string(&self, key: &str) -> Result<&'a str, RosterParseError> {
        let text = self.optional_string(key)?.filter(|text| !text.is_empty());
        text.ok_or_else(|| self.error(key, &format!("is missing: add `{key} = \"...\"`")))
    }

    fn public_key(&self) -> Result<PublicKey, RosterParseError> {
        let problem = match PublicKey::from_hex(self.required_string("key")?) {
            Some(key) if !is_weak(&key.0) => return Ok(key),
            Some(_) => "is weak or not an ed25519 key: make one with `synod keygen`",
            None => "must be 64 hexadecimal digits, as `synod keygen` prints them",
        };
        Err(self.error("key", problem))
    }

    fn address(&self, key: &str) -> Result<String, RosterParseError> {
        let address = self.required_string(key)?;
        let is_valid = address.rsplit_once(':').is_some_and(|(host, port)| {
            !host.is_empty() && !host.contains(['/', ' ']) && port.parse::<u16>().is_ok()
        });
        match is_valid {
            true => Ok(address.to_owned()),
            false => Err(self.error(key, &format!("must be HOST:PORT, not {address:?}"))),
        }
    }

    /// Returns the `[kind.NAME]` tables, sorted by name.
    fn tables(&self, kind: &str) -> Result<Vec<RosterTable<'a>>, RosterParseError> {
        let Some(items) = self.items.get(kind) else { return Ok(Vec::new()) };
        let not_a_table = || self.error(kind, &format!("must be tables like `[{kind}.NAME]`"));
        if !items.is_table() {
            return Err(not_a_table());
        }
        let parent = RosterTable {
            name: "",
            title: format!("[{kind}]"),
            offset: self.key_offset(kind),
            items,
        };
        let mut tables = Vec::new();
        for TomlEntry { key: name, key_span, node } in items.entries() {
            if name.is_empty() || name.contains(char::is_control) {
                return Err(parent.error(name, "is not a valid name: use printable characters"));
            }
            if !node.is_table() {
                return Err(not_a_table());
            }
            let (title, offset) = (format!("[{kind}.{name}]"), key_span.start);
            tables.push(RosterTable { name, title, offset, items: node });
        }
        tables.sort_unstable_by_key(|table| table.name);
        Ok(tables)
    }
}
