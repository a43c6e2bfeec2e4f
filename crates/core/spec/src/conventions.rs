//! The paths, variable names and port numbers that all platforms give a container.

use crate::{Port, Service};

/// `$SYNOD_DATA` in an image.
pub const DATA_PATH: &str = "/synod/data";
/// `$SYNOD_FILES` in an image.
pub const FILES_PATH: &str = "/synod/files";

const FIRST_AUTO_PORT: u16 = 8080;

/// Converts a service or port name for use in a variable name.
#[must_use]
pub fn variable_name(name: &str) -> String {
    name.to_ascii_uppercase().replace('-', "_")
}

impl Service {
    /// Returns a port's number on Kubernetes and in exports, where `"auto"` ports count from 8080.
    #[must_use]
    pub fn static_port(&self, port: &Port) -> u16 {
        let is_free = |number: &u16| self.ports.iter().all(|port| port.number != Some(*number));
        let automatic = self.ports.iter().filter(|port| port.number.is_none());
        let mut assigned = automatic.zip((FIRST_AUTO_PORT..).filter(is_free));
        let assigned = assigned.find_map(|(other, number)| (other == port).then_some(number));
        port.number.or(assigned).unwrap_or(FIRST_AUTO_PORT)
    }
}

/// The variable that holds a singleton's fencing token.
pub const FENCING_TOKEN_VARIABLE: &str = "SYNOD_FENCING_TOKEN";

/// The variable that holds the number of a task's scheduled or one-off run.
pub const RUN_VARIABLE: &str = "SYNOD_TASK_RUN";
