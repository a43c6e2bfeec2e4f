//! The PBFT members that signed a response, and the dissenters: members that signed a conflicting
//! one.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use synod_pbft::Sequence;
use synod_pbft_client::Attested;
use synod_term::{Terminal, Tone};

#[derive(Clone, Debug)]
pub(crate) struct ResponseSigners {
    position: Sequence,
    names: BTreeSet<String>,
    dissenters: BTreeSet<String>,
}

impl ResponseSigners {
    /// Splits a verified response into its value and its signers.
    pub(crate) fn split<T>(verified: Attested<T>) -> (T, Self) {
        let Attested { value, sequence, signers, dissenters } = verified;
        let (names, dissenters) = (signers.into_iter().collect(), dissenters.into_iter().collect());
        (value, Self { position: sequence, names, dissenters })
    }

    /// Adds the signers of another page of the same response.
    pub(crate) fn extend(&mut self, page: Self) {
        self.names.extend(page.names);
        self.dissenters.extend(page.dissenters);
    }

    /// Adds members that signed conflicting responses to other requests.
    pub(crate) fn add_dissenters(&mut self, faulty_members: Vec<String>) {
        self.dissenters.extend(faulty_members);
    }

    /// Prints the signers, and warns about dissenters.
    pub(crate) fn print(&self, terminal: &Terminal) {
        terminal.info(&format!(
            "verified by {} at position {}",
            Vec::from_iter(self.names.clone()).join(", "),
            self.position
        ));
        warn_about_faulty_members(terminal, &Vec::from_iter(self.dissenters.clone()));
    }

    /// Returns `object` with the keys `position`, `vouchers` and `dissenters` added.
    pub(crate) fn add_to_json(&self, mut object: Value) -> Value {
        object["position"] = self.position.get().into();
        object["vouchers"] = json!(self.names);
        object["dissenters"] = json!(self.dissenters);
        object
    }
}

/// Warns, even with `--quiet`, about members whose signed response conflicts with that of f + 1
/// others.
pub(crate) fn warn_about_faulty_members(terminal: &Terminal, faulty_members: &[String]) {
    if !faulty_members.is_empty() {
        let warning = format!(
            "WARNING: {} signed a different response, which no honest member does. The response \
             of the others is valid. Notify the operators; `synod roster replace-member` retires \
             a member",
            faulty_members.join(", ")
        );
        terminal.error(&terminal.paint(Tone::Error, &warning));
    }
}
