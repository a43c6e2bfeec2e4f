//! The identity of a registered instance.

use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RegistrationKey {
    pub app: String,
    pub service: String,
    /// The instance's id.
    pub instance: String,
}

impl RegistrationKey {
    pub fn new(
        app: impl Into<String>,
        service: impl Into<String>,
        instance: impl Into<String>,
    ) -> Self {
        Self { app: app.into(), service: service.into(), instance: instance.into() }
    }
}

impl fmt::Display for RegistrationKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.app, self.service, self.instance)
    }
}
