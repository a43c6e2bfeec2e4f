//! Who is to blame for what, and who suffers from it.

use crate::rules::{DISK_FULL, FAILED, PORT_TAKEN, RULES};
use crate::{Cause, Disk, Facts, Reason, Service};

/// The service that is to blame, and for what.
pub(crate) struct Blame<'a> {
    pub(crate) service: &'a Service,
    pub(crate) rule: &'static str,
    pub(crate) what: String,
    pub(crate) remedy: String,
    pub(crate) why: Vec<Reason>,
    /// The services that are not well because of this, and what keeps each.
    pub(crate) led: Vec<(&'a Service, Reason)>,
    /// Others of which the same is true.
    pub(crate) same: Vec<&'a Service>,
    /// Whether a request has failed of it or an instance has ended, where the service is ready all the same.
    pub(crate) is_felt: bool,
}

impl<'a> Blame<'a> {
    pub(crate) fn new(
        service: &'a Service,
        rule: &'static str,
        what: impl Into<String>,
        remedy: &str,
    ) -> Self {
        let (why, led, same) = Default::default();
        Self {
            service,
            rule,
            what: what.into(),
            remedy: remedy.to_owned(),
            why,
            led,
            same,
            is_felt: false,
        }
    }

    /// Whether both say the same.
    pub(crate) fn is_same(&self, other: &Blame<'_>) -> bool {
        // One that is ready may have several troubles.
        let is_alike = self.rule == other.rule && (self.rule != FAILED || self.what == other.what);
        let is_one =
            self.service.name() == other.service.name() && (is_alike || !self.service.is_well());
        // What a program prints of its own may sound alike and mean something else.
        let is_shared = self.place() < RULES.len() || self.rule == "not-started";
        is_one || is_shared && self.rule == other.rule && self.what == other.what
    }

    pub(crate) fn join(&mut self, other: Blame<'a>) {
        let known: Vec<_> = self.led.iter().map(|(service, _)| service.name()).collect();
        let more = other.led.into_iter().filter(|(service, _)| !known.contains(&service.name()));
        let more: Vec<_> = more.collect();
        self.led.extend(more);
        // What fails is worth more than what only tells of it.
        let mut second = other.service;
        if (!other.service.is_well(), other.is_felt) > (!self.service.is_well(), self.is_felt) {
            second = self.service;
            (self.service, self.why, self.is_felt) = (other.service, other.why, other.is_felt);
        }
        self.same.retain(|same| same.name() != second.name());
        self.same.push(second);
        self.same.retain(|same| same.name() != self.service.name());
    }

    /// Its rule's place in the table.
    pub(crate) fn place(&self) -> usize {
        RULES.iter().position(|rule| rule.name == self.rule).unwrap_or(RULES.len())
    }

    /// It as it is told to who asked about one service, or about all.
    pub(crate) fn cause(&self, facts: &Facts, asked: Option<(&str, &str)>) -> Cause {
        let (app, name) = self.service.name();
        let mut wrong = match self.rule {
            "stopped" if self.service.is_stopped() => format!("{app}/{name} is stopped"),
            _ => format!("{app}/{name} {}: {}", self.service.verb(), self.what),
        };
        let mut why = Vec::new();
        if let Some(asked) = asked {
            // The walk began at the service that was asked about, and came back from the one that is to blame.
            for (service, reason) in self.led.iter().rev() {
                let (app, name) = service.name();
                if service.name() == asked {
                    wrong = format!("{app}/{name} {}, because {wrong}", service.verb());
                }
                why.push(reason.clone());
            }
        }
        why.extend(self.why.iter().cloned());
        why.extend(self.beside(facts));
        why.extend(self.others(asked.is_none()));
        why.extend(self.change(facts));
        Cause {
            app: Some(app.into()),
            service: Some(name.into()),
            rule: self.rule,
            wrong,
            why,
            remedy: self.remedy.clone(),
        }
    }

    /// What the machine has to do with it.
    fn beside(&self, facts: &Facts) -> Vec<Reason> {
        match (self.rule, &self.service.port_holder) {
            (DISK_FULL, _) => {
                facts.disks.iter().filter(|disk| disk.is_full()).map(Disk::reason).collect()
            }
            (PORT_TAKEN, Some((pid, name))) => {
                let text = format!("process {pid} ({name}) listens there");
                vec![Reason::new(text, format!("ps -fp {pid}"))]
            }
            _ => Vec::new(),
        }
    }

    /// Which others have the same trouble, or suffer from this one, and what still works.
    fn others(&self, with_led: bool) -> Vec<Reason> {
        let names = |services: Vec<&Service>| {
            let names = services.into_iter().map(Service::name);
            names.map(|(app, name)| format!("{app}/{name}")).collect::<Vec<_>>().join(", ")
        };
        let mut texts = Vec::new();
        texts.extend(self.service.serving().map(|id| format!("{id} serves meanwhile")));
        if !self.same.is_empty() {
            texts.push(format!("the same is true of {}", names(self.same.clone())));
        }
        if with_led && !self.led.is_empty() {
            let led = self.led.iter().map(|(service, _)| *service).collect();
            texts.push(format!("because of it {} can't go on", names(led)));
        }
        let more = format!("synod ps {}", self.service.name().0);
        texts.into_iter().map(|text| Reason::new(text, &*more)).collect()
    }

    /// The last change before the service failed first.
    fn change(&self, facts: &Facts) -> Option<Reason> {
        let (app, name) = self.service.name();
        let ended_ms = self.service.last_failure().map(|exit| exit.at_ms);
        let ended_ms = self.service.failing_since_ms.or(ended_ms).unwrap_or(u64::MAX);
        let change = facts.changes.iter().rfind(|change| {
            change.at_ms <= ended_ms
                && change.app.as_ref().is_none_or(|its| its == app)
                && change.service.as_ref().is_none_or(|its| its == name)
        })?;
        let text = format!("the change before it: {}", change.text);
        Some(Reason { text, at_ms: Some(change.at_ms), command: None })
    }
}
