//! Divides a service's requests between the versions of a rollout.

use std::hash::Hasher;

use synod_spec::BasisPoints;

use crate::host_map::StableHasher;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionSplit {
    /// The id of the rollout.
    pub rollout: u64,
    /// The step for whose gate requests are counted.
    pub counted_step: Option<u32>,
    /// The canary's share.
    pub weight: BasisPoints,
    /// One entry for each of the cluster's endpoints.
    pub versions: Vec<EndpointVersion>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndpointVersion {
    Canary,
    /// Failed, superseded or replaced. It gets requests only if no other version can.
    Obsolete,
    Stable,
}

/// The version that one request should reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VersionChoice {
    pub version: EndpointVersion,
    /// Whether the request has named the version. The gate ignores such requests.
    pub is_forced: bool,
}

impl VersionChoice {
    /// The choice outside a rollout.
    pub const STABLE: Self = Self { version: EndpointVersion::Stable, is_forced: false };

    /// Parses the value of the `Synod-Rollout` header.
    #[must_use]
    pub fn from_header(value: &[u8]) -> Option<Self> {
        let names = [(b"canary", EndpointVersion::Canary), (b"stable", EndpointVersion::Stable)];
        let (_, version) = names.into_iter().find(|(name, _)| value.eq_ignore_ascii_case(*name))?;
        Some(Self { version, is_forced: true })
    }
}

impl VersionSplit {
    /// Chooses for the request with this sequence number. The multiples of the golden ratio are
    /// spread evenly, and have no period that a client's pattern could match.
    #[must_use]
    pub fn choose(&self, sequence: u64) -> VersionChoice {
        self.choose_at(sequence.wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }

    /// Chooses alike on all nodes. A key that has the canary keeps it as the weight grows.
    #[must_use]
    pub fn choose_sticky(&self, key: &[u8]) -> VersionChoice {
        let mut hasher = StableHasher::default();
        hasher.write(&self.rollout.to_le_bytes());
        hasher.write(key);
        self.choose_at(hasher.finish())
    }

    fn choose_at(&self, point: u64) -> VersionChoice {
        let scaled = (u128::from(point) * u128::from(BasisPoints::ALL.0)) >> 64;
        match scaled < u128::from(self.weight.0) {
            true => VersionChoice { version: EndpointVersion::Canary, is_forced: false },
            false => VersionChoice::STABLE,
        }
    }

    /// Returns the tier of the endpoint at `index`. A request and its retries use only the lowest
    /// tier that has a reachable endpoint.
    #[must_use]
    pub fn tier(&self, index: usize, choice: VersionChoice) -> u8 {
        match self.versions[index] {
            version if version == choice.version => 0,
            EndpointVersion::Obsolete => 2,
            EndpointVersion::Canary if self.weight == BasisPoints::ZERO => 1,
            EndpointVersion::Canary | EndpointVersion::Stable => choice.is_forced.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(weight: u32) -> VersionSplit {
        VersionSplit {
            rollout: 1,
            counted_step: None,
            weight: BasisPoints(weight),
            versions: vec![],
        }
    }

    #[test]
    fn every_periodic_subset_of_requests_has_the_weight() {
        for weight in [0, 100, 500, 2500, 5000, 10_000] {
            for period in 1..=100 {
                let choices = (0..2000).map(|n| split(weight).choose(n * period));
                let count = choices.filter(|it| *it != VersionChoice::STABLE).count();
                assert!(count.abs_diff(weight as usize / 5) <= 40, "{weight} {period}: {count}");
            }
        }
    }

    #[test]
    fn sticky_key_stays_on_the_canary_as_the_weight_grows() {
        let is_canary = |weight, key: u32| {
            split(weight).choose_sticky(key.to_string().as_bytes()) != VersionChoice::STABLE
        };
        let first: Vec<_> = (0..2000).filter(|key| is_canary(500, *key)).collect();
        assert!((70..130).contains(&first.len()), "{}", first.len());
        assert!(first.iter().all(|key| is_canary(2500, *key)));
    }
}
