//! Who has signed an answer, and who has signed another one.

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
    /// Parts an answer from its signers.
    pub(crate) fn split<T>(verified: Attested<T>) -> (T, Self) {
        let Attested { value, sequence, signers, dissenters } = verified;
        let (names, dissenters) = (signers.into_iter().collect(), dissenters.into_iter().collect());
        (value, Self { position: sequence, names, dissenters })
    }

    /// Adds the signers of a further page of the same answer.
    pub(crate) fn extend(&mut self, page: Self) {
        self.names.extend(page.names);
        self.dissenters.extend(page.dissenters);
    }

    /// Adds liars that other answers have shown.
    pub(crate) fn add_dissenters(&mut self, liars: Vec<String>) {
        self.dissenters.extend(liars);
    }

    /// Says who vouched, and who lied.
    pub(crate) fn print(&self, terminal: &Terminal) {
        terminal.info(&format!(
            "verified by {} at position {}",
            Vec::from_iter(self.names.clone()).join(", "),
            self.position
        ));
        warn_about_liars(terminal, &Vec::from_iter(self.dissenters.clone()));
    }

    /// The JSON object with `position`, `vouchers` and `dissenters`.
    pub(crate) fn add_to_json(&self, mut object: Value) -> Value {
        object["position"] = self.position.get().into();
        object["vouchers"] = json!(self.names);
        object["dissenters"] = json!(self.dissenters);
        object
    }
}

/// Names the members that have signed another answer than f + 1 others, even under `--quiet`.
pub(crate) fn warn_about_liars(terminal: &Terminal, liars: &[String]) {
    if !liars.is_empty() {
        let warning = format!(
            "WARNING: {} signed a different answer, which no honest member does. The answer of the \
             others holds. Tell the operators; `synod roster replace-member` retires a member",
            liars.join(", ")
        );
        terminal.error(&terminal.paint(Tone::Error, &warning));
    }
}
