//! Attributes a problem to a service, and tracks the services that it affects.

use synod_text::format_size;

use crate::rules::{DISK_FULL, FAILED, OUT_OF_MEMORY, PORT_TAKEN, RULES};
use crate::{Cause, DiskFacts, Reason, ServiceFacts, SystemFacts};

/// A problem, and the service in which it originates.
pub(crate) struct RootCause<'a> {
    pub(crate) service: &'a ServiceFacts,
    pub(crate) rule: &'static str,
    pub(crate) description: String,
    pub(crate) remedy: String,
    pub(crate) reasons: Vec<Reason>,
    /// The services that are unhealthy as a result, each with its reason.
    pub(crate) affected: Vec<(&'a ServiceFacts, Reason)>,
    /// Other services with the same problem.
    pub(crate) also_seen_in: Vec<&'a ServiceFacts>,
    /// Whether the problem failed a request or crashed an instance, although the service is ready.
    pub(crate) has_impact: bool,
}

impl<'a> RootCause<'a> {
    pub(crate) fn new(
        service: &'a ServiceFacts,
        rule: &'static str,
        description: impl Into<String>,
        remedy: &str,
    ) -> Self {
        let (reasons, affected, also_seen_in) = Default::default();
        Self {
            service,
            rule,
            description: description.into(),
            remedy: remedy.to_owned(),
            reasons,
            affected,
            also_seen_in,
            has_impact: false,
        }
    }

    /// Returns whether both describe the same problem.
    pub(crate) fn is_same(&self, other: &RootCause<'_>) -> bool {
        // A ready service may have several distinct problems.
        let is_alike = self.rule == other.rule
            && (self.rule != FAILED || self.description == other.description);
        let is_duplicate =
            self.service.name() == other.service.name() && (is_alike || !self.service.is_healthy());
        // Unrecognized errors of different services may be unrelated even if their texts are equal.
        let is_shared = self.rule_rank() < RULES.len() || self.rule == "not-started";
        is_duplicate
            || is_shared && self.rule == other.rule && self.description == other.description
    }

    pub(crate) fn merge(&mut self, other: RootCause<'a>) {
        let affected_names: Vec<_> =
            self.affected.iter().map(|(service, _)| service.name()).collect();
        let newly_affected = other
            .affected
            .into_iter()
            .filter(|(service, _)| !affected_names.contains(&service.name()));
        let newly_affected: Vec<_> = newly_affected.collect();
        self.affected.extend(newly_affected);
        // Prefer a service that fails over one that only logs the problem.
        let mut secondary_service = other.service;
        if (!other.service.is_healthy(), other.has_impact)
            > (!self.service.is_healthy(), self.has_impact)
        {
            secondary_service = self.service;
            (self.service, self.reasons, self.has_impact) =
                (other.service, other.reasons, other.has_impact);
        }
        self.also_seen_in.retain(|same| same.name() != secondary_service.name());
        self.also_seen_in.push(secondary_service);
        self.also_seen_in.retain(|same| same.name() != self.service.name());
    }

    /// Returns the rule's index in the table. Other rules sort last.
    pub(crate) fn rule_rank(&self) -> usize {
        RULES.iter().position(|rule| rule.name == self.rule).unwrap_or(RULES.len())
    }

    /// Builds the report, from the viewpoint of the `selected` service if there is one.
    pub(crate) fn to_cause(&self, facts: &SystemFacts, selected: Option<(&str, &str)>) -> Cause {
        let (app, name) = self.service.name();
        let mut problem = match self.rule {
            "stopped" if self.service.is_stopped() => format!("{app}/{name} is stopped"),
            _ => format!("{app}/{name} {}: {}", self.service.status_phrase(), self.description),
        };
        let mut reasons = Vec::new();
        if let Some(selected) = selected {
            // `affected` was filled on the way back from the root cause, so reverse it to start at
            // the selected service.
            for (service, reason) in self.affected.iter().rev() {
                let (app, name) = service.name();
                if service.name() == selected {
                    problem =
                        format!("{app}/{name} {}, because {problem}", service.status_phrase());
                }
                reasons.push(reason.clone());
            }
        }
        reasons.extend(self.reasons.iter().cloned());
        reasons.extend(self.machine_reasons(facts));
        reasons.extend(self.impact_reasons(selected.is_none()));
        reasons.extend(self.preceding_change(facts));
        Cause {
            app: Some(app.into()),
            service: Some(name.into()),
            rule: self.rule,
            problem,
            reasons,
            remedy: self.remedy.clone(),
        }
    }

    /// Returns supporting facts about the machine: full disks, or the process that holds a port.
    fn machine_reasons(&self, facts: &SystemFacts) -> Vec<Reason> {
        match (self.rule, &self.service.port_holder) {
            (DISK_FULL, _) => {
                facts.disks.iter().filter(|disk| disk.is_full()).map(DiskFacts::reason).collect()
            }
            (PORT_TAKEN, Some((pid, name))) => {
                let text = format!("process {pid} ({name}) listens there");
                vec![Reason::new(text, format!("ps -fp {pid}"))]
            }
            _ => Vec::new(),
        }
    }

    /// Lists an instance that still serves, services with the same problem, and affected services.
    fn impact_reasons(&self, with_affected: bool) -> Vec<Reason> {
        let names = |services: Vec<&ServiceFacts>| {
            let names = services.into_iter().map(ServiceFacts::name);
            names.map(|(app, name)| format!("{app}/{name}")).collect::<Vec<_>>().join(", ")
        };
        let mut texts = Vec::new();
        texts.extend(self.service.serving_instance().map(|id| format!("{id} is still serving")));
        if !self.also_seen_in.is_empty() {
            texts.push(format!("the same problem occurs in {}", names(self.also_seen_in.clone())));
        }
        if with_affected && !self.affected.is_empty() {
            let affected = self.affected.iter().map(|(service, _)| *service).collect();
            texts.push(format!("this affects {}", names(affected)));
        }
        let command = format!("synod ps {}", self.service.name().0);
        texts.into_iter().map(|text| Reason::new(text, &*command)).collect()
    }

    /// Returns the last change before the service's first failure.
    fn preceding_change(&self, facts: &SystemFacts) -> Option<Reason> {
        let (app, name) = self.service.name();
        let ended_ms = self.service.last_failure().map(|exit| exit.at_ms);
        let ended_ms = self.service.failing_since_ms.or(ended_ms).unwrap_or(u64::MAX);
        let change = facts.changes.iter().rfind(|change| {
            change.at_ms <= ended_ms
                && change.app.as_ref().is_none_or(|scope| scope == app)
                && change.service.as_ref().is_none_or(|scope| scope == name)
        })?;
        let text = format!("last change before the failure: {}", change.text);
        Some(Reason { text, at_ms: Some(change.at_ms), command: None })
    }
}

pub(crate) fn out_of_memory(service: &ServiceFacts) -> RootCause<'_> {
    let Some(limit) = service.memory_limit.map(format_size) else {
        return RootCause::new(
            service,
            OUT_OF_MEMORY,
            "the system killed it because memory ran out",
            "reduce the memory use of this or other processes, or add memory to the machine",
        );
    };
    let description = format!("the system killed it because memory ran out; its limit is {limit}");
    let remedy = "raise `resources.memory`, or reduce the program's memory use";
    RootCause::new(service, OUT_OF_MEMORY, description, remedy)
}
