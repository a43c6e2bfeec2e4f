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

/// The minimum length of a masked value. Shorter ones, such as ports and `false`, occur in any
/// message by chance.
const VALUE_BYTES_MIN: usize = 6;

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
    /// Reads the variables of an instance. Blocks.
    pub(super) fn load(data_dir: &Path, app: &str, instance: &str) -> io::Result<Self> {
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
        Ok(Self::new(references.into_iter().chain(environment)))
    }

    fn new(variables: impl IntoIterator<Item = (String, String)>) -> Self {
        let mut texts = Vec::new();
        for (name, value) in variables {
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
            match self.0.iter().find(|(text, _)| output[index..].starts_with(text)) {
                Some((text, replacement)) if index + text.len() > hidden_until => {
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
        let mask = SecretMask::new(variables.map(|(name, value)| (name.into(), value.into())));
        for (output, expected) in [
            ("db:5432 - no response", "db:5432 - no response"),
            ("ä abcdef, abcdef", "ä ${A}, ${A}"),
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
