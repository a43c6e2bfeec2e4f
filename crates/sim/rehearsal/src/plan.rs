//! Assigns faults to calls, as a pure function of the seed, the caller, the callee and the call's
//! number.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::CallFault;

/// One call in this many gets a fault. Each seed picks one of the values.
const FAULT_PERIODS: [u64; 3] = [3, 6, 12];

/// The faults of one seed.
///
/// A call is named by its caller, its callee and the number of earlier calls between them. Faults
/// come from hashing that name rather than from an RNG stream, so adding or removing a call does
/// not affect other edges.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultPlan {
    seed: u64,
    faults: Vec<CallFault>,
    period: u64,
    /// If set, only calls to this service get faults.
    only_callee: Option<String>,
}

impl FaultPlan {
    /// Creates the plan for `seed`. It uses a subset of `allowed`, so that a finding has few
    /// possible causes. Any `allowed.len()` consecutive seeds cover every fault.
    #[must_use]
    pub fn new(seed: u64, allowed: &[CallFault]) -> Self {
        let plan = Self { seed, faults: Vec::new(), period: 1, only_callee: None };
        let required_index =
            usize::try_from(seed % allowed.len().max(1) as u64).expect("index fits usize");
        let is_chosen = |(index, fault): &(usize, &CallFault)| {
            *index == required_index || plan.hash(&["fault", fault.name()]).is_multiple_of(3)
        };
        let faults =
            allowed.iter().enumerate().filter(is_chosen).map(|(_, fault)| *fault).collect();
        let period =
            FAULT_PERIODS[usize::try_from(plan.hash(&["pace"]) % 3).expect("index fits usize")];
        Self { faults, period, ..plan }
    }

    /// Restricts faults to calls to `service`. Those calls get the same faults as in the full plan.
    #[must_use]
    pub fn restrict_to(self, service: &str) -> Self {
        Self { only_callee: Some(service.to_owned()), ..self }
    }

    /// Returns the fault for the `nth` call from one service to another, counting from 1.
    #[must_use]
    pub fn fault(&self, from: &str, to: &str, nth: u32) -> Option<CallFault> {
        let hash = self.hash(&["call", from, to, &nth.to_string()]);
        let is_targeted = self.only_callee.as_ref().is_none_or(|only| only == to);
        if self.faults.is_empty() || !is_targeted || !hash.is_multiple_of(self.period) {
            return None;
        }
        let kinds = self.faults.len() as u64;
        let index = usize::try_from(hash / self.period % kinds).expect("index fits usize");
        Some(self.faults[index])
    }

    fn hash(&self, words: &[&str]) -> u64 {
        // Service names contain no newline, so the separator is unambiguous.
        xxh3_64_with_seed(words.join("\n").as_bytes(), self.seed)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn faults_from(plan: &FaultPlan, from: &str) -> Vec<Option<CallFault>> {
        (1..=100).map(|nth| plan.fault(from, "payment", nth)).collect()
    }

    #[test]
    fn faults_depend_on_seed_and_edge() {
        let plan = FaultPlan::new(7, &CallFault::ALL);
        assert_eq!(
            faults_from(&plan, "order"),
            faults_from(&FaultPlan::new(7, &CallFault::ALL), "order")
        );
        assert_ne!(faults_from(&plan, "order"), faults_from(&plan, "cart"));
        assert_ne!(
            faults_from(&plan, "order"),
            faults_from(&FaultPlan::new(8, &CallFault::ALL), "order")
        );
    }

    #[test]
    fn consecutive_seeds_cover_every_fault() {
        for first in [1, 50] {
            let seeds = first..first + CallFault::ALL.len() as u64;
            let plans = seeds.map(|seed| FaultPlan::new(seed, &CallFault::ALL));
            let injected: BTreeSet<_> =
                plans.flat_map(|plan| faults_from(&plan, "order")).flatten().collect();
            assert_eq!(injected.len(), CallFault::ALL.len(), "{injected:?}");
        }
    }

    #[test]
    fn restricting_to_service_keeps_its_faults() {
        let plan = FaultPlan::new(7, &CallFault::ALL);
        assert_eq!(
            faults_from(&plan, "order"),
            faults_from(&plan.clone().restrict_to("payment"), "order")
        );
        assert!(faults_from(&plan.restrict_to("stock"), "order").iter().all(Option::is_none));
    }

    #[test]
    fn uses_only_allowed_faults() {
        let plan = FaultPlan::new(3, &[CallFault::Delay]);
        assert!(
            faults_from(&plan, "order")
                .into_iter()
                .flatten()
                .all(|fault| fault == CallFault::Delay)
        );
        assert!(faults_from(&FaultPlan::new(3, &[]), "order").iter().all(Option::is_none));
    }
}
