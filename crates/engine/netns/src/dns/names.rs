//! Remembers the names that a container has resolved, so that `egress` can refer to them.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

const ADDRESSES_MAX: usize = 4096;
const NAMES_PER_ADDRESS_MAX: usize = 16;
const NAME_LEN_MAX: usize = 253;

/// Entries do not expire with their TTL, because many programs cache an address for longer.
#[derive(Default)]
pub(crate) struct ResolvedNames {
    /// The time of each address's last use, and its names, newest first.
    addresses: BTreeMap<Ipv4Addr, (u64, Vec<String>)>,
    clock: u64,
}

impl ResolvedNames {
    pub(crate) fn insert(&mut self, name: &str, address: Ipv4Addr) {
        let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        if name.len() > NAME_LEN_MAX || !name.bytes().all(is_valid) {
            return;
        }
        self.clock += 1;
        let (used, names) = self.addresses.entry(address).or_default();
        *used = self.clock;
        names.retain(|known| known != name);
        names.insert(0, name.to_owned());
        names.truncate(NAMES_PER_ADDRESS_MAX);
        if self.addresses.len() > ADDRESSES_MAX {
            let oldest = self.addresses.values().map(|(used, _)| *used).min();
            self.addresses.retain(|_, (used, _)| Some(*used) != oldest);
        }
    }

    pub(crate) fn lookup(&mut self, address: Ipv4Addr) -> Vec<String> {
        let Some((used, names)) = self.addresses.get_mut(&address) else { return Vec::new() };
        self.clock += 1;
        *used = self.clock;
        names.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_addresses_in_use() {
        let mut names = ResolvedNames::default();
        let (used, unused) = (Ipv4Addr::new(192, 0, 2, 1), Ipv4Addr::new(192, 0, 2, 2));
        for (name, address) in [("a", used), ("b", used), ("a", used), ("x/y", used), ("c", unused)]
        {
            names.insert(name, address);
        }
        for n in 0..ADDRESSES_MAX as u32 {
            assert_eq!(names.lookup(used), ["a", "b"]);
            names.insert("other", n.into());
        }
        assert!(names.lookup(unused).is_empty());
    }
}
