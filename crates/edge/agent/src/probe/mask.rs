//! Hides environment values, which may be secret, in the output of a failed probe.
//!
//! That output becomes the reason in the instance's status, which is written to the store, its
//! backups and the timeline.

use std::cmp::Reverse;
use std::io;
use std::path::Path;

use synod_shim::InstanceDirectory;
use synod_spec::TemplateSegment;

use crate::assignment_record::AssignmentRecord;
use crate::caller_env::instance_environment;
use crate::values::{SecretTexts, load_secrets};

/// The minimum length of a masked value. Shorter ones, such as ports and `false`, occur in any
/// message by chance.
const VALUE_BYTES_MIN: usize = 6;
/// The minimum length at which the start of a value is masked at the end of a truncated output.
const PREFIX_BYTES_MIN: usize = 32;

/// Variables that are not masked. They describe the instance or its user, and messages are much
/// clearer with their values.
const PUBLIC_VARIABLES: [&str; 11] = [
    "HOME",
    "LOGNAME",
    "OLDPWD",
    "OTEL_SERVICE_NAME",
    "PWD",
    "SHELL",
    "SYNOD_APP",
    "SYNOD_DATA",
    "SYNOD_INSTANCE",
    "SYNOD_SERVICE",
    "USER",
];

/// Texts to hide, longest first, each with its replacement.
pub(super) struct SecretMask(Vec<(String, String)>);

impl SecretMask {
    /// Reads the variables and secrets of an instance. Blocks.
    pub(super) fn load(
        data_dir: &Path,
        app: &str,
        instance: &str,
        has_secrets: bool,
    ) -> io::Result<Self> {
        let directory = InstanceDirectory::new(data_dir, app, instance);
        let mut environment = instance_environment(data_dir, app, instance)?.unwrap_or_default();
        environment.retain(|name, _| !PUBLIC_VARIABLES.contains(&name.as_str()));
        let record: Option<AssignmentRecord> = directory.assignment()?;
        for (name, text) in record.iter().flat_map(|record| &record.service.env) {
            // Do not mask values that the manifest itself contains, because it is in the store
            // anyway.
            if !text.segments.iter().any(|segment| matches!(segment, TemplateSegment::Env { .. })) {
                environment.remove(name);
            }
        }
        let references = directory.references()?.unwrap_or_default();
        let secrets = if has_secrets {
            load_secrets(&directory, &record.ok_or(io::ErrorKind::NotFound)?.service)?
        } else {
            SecretTexts::default()
        };
        Ok(Self::new(references.into_iter().chain(environment), secrets))
    }

    fn new(variables: impl IntoIterator<Item = (String, String)>, secrets: SecretTexts) -> Self {
        // A declared secret is masked however short it is.
        let declared = secrets.0.iter().filter(|(_, value)| !value.trim().is_empty());
        let mut texts: Vec<_> = declared
            .map(|(name, value)| (value.trim().to_owned(), format!("${{{name}}}")))
            .collect();
        for (name, value) in secrets.0.into_iter().chain(variables) {
            // Mask each trimmed line of the value separately, because a reason quotes only one such
            // line.
            let lines = value.lines().map(str::trim).filter(|line| line.len() >= VALUE_BYTES_MIN);
            texts.extend(lines.map(|line| (line.to_owned(), format!("${{{name}}}"))));
            // Also mask a URL's password on its own: client libraries quote parts of a URL, some
            // after decoding them.
            if let Some(password) = url_password(&value) {
                let forms = [password.to_owned(), percent_decode(password)];
                texts.extend(forms.map(|form| (form, "***".to_owned())));
            }
        }
        texts.sort_by_key(|(text, _)| Reverse(text.len()));
        Self(texts)
    }

    /// Replaces every occurrence, also where two overlap.
    pub(super) fn apply(&self, output: &str) -> String {
        let (mut masked, mut hidden_until) = (String::new(), 0);
        for (index, character) in output.char_indices() {
            let rest = &output[index..];
            let is_truncated =
                |text: &str| rest.len() >= PREFIX_BYTES_MIN && text.starts_with(rest);
            match self.0.iter().find(|(text, _)| rest.starts_with(text) || is_truncated(text)) {
                Some((text, replacement)) if index + text.len().min(rest.len()) > hidden_until => {
                    masked.push_str(replacement);
                    hidden_until = index + text.len();
                }
                _ if index >= hidden_until => masked.push(character),
                _ => {}
            }
        }
        masked
    }
}

fn url_password(value: &str) -> Option<&str> {
    let (user_info, _) = value.split_once("://")?.1.rsplit_once('@')?;
    Some(user_info.split_once(':')?.1).filter(|password| !password.is_empty())
}

fn percent_decode(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let escaped = part.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok());
        let (first, rest) = escaped.map_or((b'%', part), |byte| (byte, &part[2..]));
        bytes.push(first);
        bytes.extend(rest.bytes());
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_and_url_passwords_are_replaced() {
        let variables = [
            ("A", "abcdef"),
            ("B", "defghi"),
            ("EMPTY", ""),
            ("KEY", "line-one\n  line-two\n"),
            ("PORT", "5432"),
            ("URL", "postgres://me:p%40ß%@db/shop"),
            ("NO_PASSWORD", "redis://me:@cache"),
        ];
        let long = "0123456789".repeat(5);
        let secrets = [("secret.pin", "77\n"), ("secret.pin.previous", ""), ("secret.long", &long)];
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        let mask = SecretMask::new(variables.map(owned), SecretTexts(secrets.map(owned).into()));
        for (output, expected) in [
            ("db:5432 - no response", "db:5432 - no response"),
            ("ä abcdef, abcdef", "ä ${A}, ${A}"),
            ("wrong pin 77", "wrong pin ${secret.pin}"),
            (&long[..35], "${secret.long}"),
            ("abcdefghi", "${A}${B}"),
            ("bad key line-two", "bad key ${KEY}"),
            ("cannot open postgres://me:p%40ß%@db/shop", "cannot open ${URL}"),
            ("nonnumeric port: 'p%40ß%@db'", "nonnumeric port: '***@db'"),
            ("nonnumeric port: 'p@ß%@db'", "nonnumeric port: '***@db'"),
        ] {
            assert_eq!(mask.apply(output), expected);
        }
    }
}
