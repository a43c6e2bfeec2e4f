//! From an address in what a program says to the service whose address it is.

use crate::output::is_connection_error;
use crate::{ServiceFacts, SystemFacts};

impl SystemFacts {
    pub(crate) fn service(&self, name: (&str, &str)) -> Option<&ServiceFacts> {
        self.services.iter().find(|service| service.name() == name)
    }

    /// The service of which an address stands in the line.
    pub(crate) fn service_mentioned_in(&self, line: &str) -> Option<&ServiceFacts> {
        self.services.iter().find(|service| service.is_mentioned_in(line))
    }

    /// The service that is down, if the caller's line says that a connection to it failed.
    pub(crate) fn unreachable_service(
        &self,
        caller: &ServiceFacts,
        line: &str,
        is_down: impl Fn(&ServiceFacts) -> bool,
    ) -> Option<&ServiceFacts> {
        if !is_connection_error(line) {
            return None;
        }
        let others = || self.services.iter().filter(|other| other.name() != caller.name());
        if others().any(|other| other.is_mentioned_in(line)) {
            return others().find(|other| other.is_mentioned_in(line) && is_down(other));
        }
        // Some programs do not say whom they have called.
        let called = || caller.calls.iter().chain(caller.needs.iter().map(|need| &need.service));
        others().find(|other| {
            let (app, name) = other.name();
            app == caller.name().0 && called().any(|called| called == name) && is_down(other)
        })
    }

    /// The text with the name of the service behind it, if an address of one stands in it.
    pub(crate) fn with_service_name(&self, text: &str) -> String {
        let Some(service) = self.service_mentioned_in(text) else { return text.to_owned() };
        let (app, name) = service.name();
        format!("{text} (that is {app}/{name})")
    }
}
