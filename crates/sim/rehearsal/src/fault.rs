//! The faults that can be injected into a call.

use std::fmt;
use std::str::FromStr;

use serde::Serialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum CallFault {
    /// The connection is closed before the request is forwarded.
    Cut,
    /// The request is forwarded after a delay.
    Delay,
    /// The callee is killed after it responds, and the response is lost.
    KillCalled,
    /// The caller is killed after the callee responds.
    KillCaller,
    /// Synod's daemon is killed, and the call is sent.
    KillDaemon,
    /// Synod's data plane is killed, and the call is sent.
    KillDataPlane,
    /// A member of Synod's store is killed, and the call is sent.
    KillMember,
    /// The callee responds, but the connection is closed before the response is forwarded.
    #[serde(rename = "lose-answer")]
    LoseResponse,
    /// The request is sent again after its response. The caller gets the first response.
    SendTwice,
}

impl CallFault {
    pub const ALL: [Self; 9] = [
        Self::SendTwice,
        Self::LoseResponse,
        Self::Cut,
        Self::KillCalled,
        Self::Delay,
        Self::KillCaller,
        Self::KillDaemon,
        Self::KillDataPlane,
        Self::KillMember,
    ];

    /// Returns the name used on the command line and in JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Cut => "cut",
            Self::Delay => "delay",
            Self::KillCalled => "kill-called",
            Self::KillCaller => "kill-caller",
            Self::KillDaemon => "kill-daemon",
            Self::KillDataPlane => "kill-data-plane",
            Self::KillMember => "kill-member",
            Self::LoseResponse => "lose-answer",
            Self::SendTwice => "send-twice",
        }
    }
}

/// Describes the fault for the report.
impl fmt::Display for CallFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Cut => "never sent",
            Self::Delay => "sent late",
            Self::KillCalled => "callee killed after it",
            Self::KillCaller => "caller killed after it",
            Self::KillDaemon => "daemon killed before it",
            Self::KillDataPlane => "data plane killed before it",
            Self::KillMember => "member killed before it",
            Self::LoseResponse => "response lost",
            Self::SendTwice => "sent twice",
        })
    }
}

impl FromStr for CallFault {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let named = Self::ALL.into_iter().find(|fault| fault.name() == text);
        named.ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(", ");
            format!("unknown fault {text:?}; the faults are {names}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cli_and_json_names_match() {
        for fault in CallFault::ALL {
            assert_eq!(fault.name().parse(), Ok(fault));
            assert_eq!(serde_json::to_value(fault).unwrap(), fault.name());
        }
        assert!("kill".parse::<CallFault>().is_err_and(|error| error.contains("kill-daemon")));
    }
}
