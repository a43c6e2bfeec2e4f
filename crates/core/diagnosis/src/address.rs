//! From an address in what a program says to the service whose address it is.

use crate::printed::is_about_connection;
use crate::{Facts, Service};

impl Facts {
    pub(crate) fn service(&self, name: (&str, &str)) -> Option<&Service> {
        self.services.iter().find(|service| service.name() == name)
    }

    /// The service of which an address stands in the line.
    pub(crate) fn at(&self, line: &str) -> Option<&Service> {
        self.services.iter().find(|service| service.is_named(line))
    }

    /// The service that is down, if the caller's line says that a connection to it failed.
    pub(crate) fn missed(
        &self,
        caller: &Service,
        line: &str,
        is_down: impl Fn(&Service) -> bool,
    ) -> Option<&Service> {
        if !is_about_connection(line) {
            return None;
        }
        let others = || self.services.iter().filter(|other| other.name() != caller.name());
        if others().any(|other| other.is_named(line)) {
            return others().find(|other| other.is_named(line) && is_down(other));
        }
        // Some programs do not say whom they have called.
        let called = || caller.calls.iter().chain(caller.needs.iter().map(|need| &need.service));
        others().find(|other| {
            let (app, name) = other.name();
            app == caller.name().0 && called().any(|called| called == name) && is_down(other)
        })
    }

    /// The text with the name of the service behind it, if an address of one stands in it.
    pub(crate) fn named(&self, text: &str) -> String {
        let Some(service) = self.at(text) else { return text.to_owned() };
        let (app, name) = service.name();
        format!("{text} (that is {app}/{name})")
    }
}
