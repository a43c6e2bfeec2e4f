//! The variables of a compose file and of its env files.

use std::collections::BTreeMap;

use synod_compose::{ComposeText, TextPiece, VariableForm};

/// Converts variables to references, so that their values stay out of the manifest.
pub(super) fn template(text: &ComposeText) -> String {
    text.template(|piece| match &piece.variable {
        // Compose defines this variable itself.
        Some((name, _)) if name == "COMPOSE_PROJECT_NAME" => None,
        _ => piece.reference(),
    })
}

/// Returns the text with defaults filled in, and `${NAME}` for any other variable, which may hold a
/// secret.
pub(super) fn redact(text: &ComposeText) -> String {
    let redact = |piece: &TextPiece| match &piece.variable {
        Some((name, form)) if *form != VariableForm::Default(piece.value.clone()) => {
            format!("${{{name}}}")
        }
        _ => piece.value.clone(),
    };
    text.pieces().iter().map(redact).collect()
}

/// Parses an env file. An invalid file yields no variables; `synod up` reports the error.
pub(super) fn parse_file(text: &str) -> BTreeMap<String, String> {
    let earlier = |before: &BTreeMap<String, String>, name: &str| before.get(name).cloned();
    synod_manifest::parse_env_file(text, &earlier).unwrap_or_default()
}
