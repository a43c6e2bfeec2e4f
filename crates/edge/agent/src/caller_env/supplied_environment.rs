//! The environment of the command that applies a manifest, and the parts of it that a service uses.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use synod_shim::MARK_VARIABLE;
use synod_spec::{
    FENCING_TOKEN_VARIABLE, RUN_VARIABLE, Service, Template, TemplateSegment, opentelemetry,
};

use crate::container::is_meshed_sandbox;
use crate::values::FILES_VARIABLE;

/// Variables that identify an instance. They are never inherited, even if `synod up` runs in
/// another instance's shell.
const IDENTITY_VARIABLES: [&str; 9] = [
    "SYNOD_APP",
    "SYNOD_DATA",
    "SYNOD_INSTANCE",
    "SYNOD_SERVICE",
    "SYNOD_SLOT",
    FENCING_TOKEN_VARIABLE,
    FILES_VARIABLE,
    MARK_VARIABLE,
    RUN_VARIABLE,
];

/// Variables for the app API. A manifest may override them, but they are not inherited, because a
/// shell that has them belongs to another instance.
const API_VARIABLES: [&str; 2] = ["SYNOD_TOKEN", "SYNOD_URL"];

/// Variables that point to temporary files and sockets, which a sandbox hides.
const HOST_ONLY_VARIABLES: [&str; 6] =
    ["DBUS_SESSION_BUS_ADDRESS", "SSH_AUTH_SOCK", "TEMP", "TMP", "TMPDIR", "XDG_RUNTIME_DIR"];

/// The environment of the command that applies a manifest, and the variables from the files next to
/// the manifest. It is sent and stored in this form, so fields are only ever added, with a default.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Surroundings"))]
pub struct SuppliedEnvironment {
    /// The caller's environment variables.
    pub environment: BTreeMap<String, String>,
    /// The variables from `.env`. References fall back to these if the environment lacks a name.
    #[serde(default)]
    pub dotenv: BTreeMap<String, String>,
    /// The variables from each service's `env_file`, by service.
    #[serde(default)]
    pub env_files: BTreeMap<String, BTreeMap<String, String>>,
    /// The caller's open file limit, which instances inherit. Defaults to the limit that the daemon
    /// started with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub open_files: Option<u64>,
    /// The caller's umask, which instances inherit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub umask: Option<u32>,
}

/// A `${env.NAME}` reference in a manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EnvReference<'a> {
    pub name: &'a str,
    /// The value to use if the variable is unset or empty.
    pub default: Option<&'a str>,
}

/// Returns a service's references to its caller's environment.
pub fn references(service: &Service) -> impl Iterator<Item = EnvReference<'_>> {
    service.segments().filter_map(|segment| match segment {
        TemplateSegment::Env { name, default } => {
            Some(EnvReference { name, default: default.as_deref() })
        }
        _ => None,
    })
}

impl SuppliedEnvironment {
    /// Resolves a reference. Returns `None` if the variable is unset and has no default.
    #[must_use]
    pub fn value<'a>(&'a self, reference: EnvReference<'a>) -> Option<&'a str> {
        let EnvReference { name, default } = reference;
        let value =
            self.environment.get(name).or_else(|| self.dotenv.get(name)).map(String::as_str);
        match default {
            Some(default) => value.filter(|value| !value.is_empty()).or(Some(default)),
            None => value,
        }
    }

    /// Returns the service with its environment references replaced by their values.
    pub(crate) fn substitute(&self, service: &Service) -> Service {
        let fill = |text: &Template| {
            let segments = text.segments.iter().map(|segment| match segment {
                TemplateSegment::Env { name, default } => {
                    let reference = EnvReference { name, default: default.as_deref() };
                    TemplateSegment::Literal(self.value(reference).unwrap_or_default().to_owned())
                }
                other => other.clone(),
            });
            Template { segments: segments.collect() }
        };
        Service {
            run: service.run.iter().map(fill).collect(),
            env: service.env.iter().map(|(name, text)| (name.clone(), fill(text))).collect(),
            ..service.clone()
        }
    }

    /// Returns the variables that an instance inherits, before Synod and the manifest add theirs.
    /// Of the caller's, a sandbox outside the mesh gets only `PATH`, and an image none.
    #[must_use]
    pub fn inherited(&self, service: &Service) -> BTreeMap<String, String> {
        let has_injected_otel = opentelemetry::is_injected(&self.environment);
        let is_instance_specific = |name: &str| {
            IDENTITY_VARIABLES.contains(&name)
                || API_VARIABLES.contains(&name)
                || has_injected_otel && name.starts_with(opentelemetry::PREFIX)
        };
        let caller_variables =
            self.environment.iter().filter(|(name, _)| match &service.container {
                Some(container) if container.image.is_some() => false,
                Some(container) if container.meshed => {
                    !is_instance_specific(name) && !HOST_ONLY_VARIABLES.contains(&name.as_str())
                }
                Some(_) => *name == "PATH",
                None => !is_instance_specific(name),
            });
        let caller_variables = caller_variables.map(|(name, value)| (name.clone(), value.clone()));
        let added = self
            .env_file_variables(service)
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        caller_variables.chain(added).collect()
    }

    /// Returns the variables from the service's `env_file`, except the port and identity variables
    /// that Synod sets.
    pub fn env_file_variables(&self, service: &Service) -> impl Iterator<Item = (&str, &str)> {
        let variables = self.env_files.get(&service.name).into_iter().flatten();
        let is_reserved = |name: &str| {
            let is_port = name == "PORT" || name.starts_with("PORT_");
            is_port && (service.container.is_none() || is_meshed_sandbox(service))
                || IDENTITY_VARIABLES.contains(&name)
        };
        let added = variables.filter(move |(name, _)| !is_reserved(name));
        added.map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Returns the variables that the user seems to have set or changed since `old`.
    pub(super) fn changed_variables(&self, old: &Self) -> Vec<String> {
        let current = self.environment.iter();
        let changed = current.filter(|(name, value)| old.environment.get(*name) != Some(*value));
        changed
            .filter(|(name, _)| !is_session_variable(name))
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Returns the variables that the service uses by name and whose values differ from `old`.
    pub(super) fn changed_for_service(&self, service: &Service, old: &Self) -> Vec<String> {
        let referenced =
            references(service).filter(|reference| self.value(*reference) != old.value(*reference));
        let mut changed: BTreeSet<&str> = referenced.map(|reference| reference.name).collect();
        let name = service.name.as_str();
        // Compare only if both have an `env_file`: adding or removing one already changes the
        // service's spec.
        if old.env_files.contains_key(name) && self.env_files.contains_key(name) {
            let current: BTreeSet<_> = self.env_file_variables(service).collect();
            let before: BTreeSet<_> = old.env_file_variables(service).collect();
            changed.extend(current.symmetric_difference(&before).map(|(name, _)| *name));
        }
        changed.into_iter().map(str::to_owned).collect()
    }
}

/// Returns whether a variable routinely differs between terminals, logins or shells.
fn is_session_variable(name: &str) -> bool {
    const NAMES: [&str; 26] = [
        "COLORTERM",
        "COLUMNS",
        "DISPLAY",
        "EDITOR",
        "FPATH",
        "INFOPATH",
        "INVOCATION_ID",
        "JOURNAL_STREAM",
        "LINES",
        "LS_COLORS",
        "MANPATH",
        "NO_COLOR",
        "OLDPWD",
        "PAGER",
        "PATH",
        "PS1",
        "PWD",
        "SECURITYSESSIONID",
        "SHLVL",
        "STY",
        "VISUAL",
        "WAYLAND_DISPLAY",
        "WINDOWID",
        "WINDOWPATH",
        "XAUTHORITY",
        "_",
    ];
    const PREFIXES: [&str; 20] = [
        "CLICOLOR",
        "DBUS_",
        "DIRENV_",
        "GNOME_",
        "GPG_",
        "HIST",
        "ITERM_",
        "KITTY_",
        "KONSOLE_",
        "LC_",
        "MAKE",
        "SSH_",
        "STARSHIP_",
        "SUDO_",
        "SYNOD_",
        "TERM",
        "TMUX",
        "VSCODE_",
        "VTE_",
        "XDG_",
    ];
    NAMES.contains(&name) || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Prints only names, because values may be secret.
impl fmt::Debug for SuppliedEnvironment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.environment.keys()).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn service(text: &str) -> Service {
        let text = format!("app = \"a\"\n[service.s]\n{text}");
        let options = synod_manifest::ManifestOptions::default();
        synod_manifest::parse(&text, Path::new("/app.toml"), &options).unwrap().services["s"]
            .clone()
    }

    fn pairs(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    fn caller(
        caller_variables: &[(&str, &str)],
        dotenv: &[(&str, &str)],
        file: &[(&str, &str)],
    ) -> SuppliedEnvironment {
        let env_files = BTreeMap::from([("s".to_owned(), pairs(file))]);
        let (environment, dotenv) = (pairs(caller_variables), pairs(dotenv));
        SuppliedEnvironment { environment, dotenv, env_files, open_files: None, umask: None }
    }

    #[test]
    fn resolves_from_environment_then_dotenv_then_default() {
        let service = service(
            "run = 'x ${env.A} ${env.B} ${env.C:-c}'\n[service.s.env]\nE = '<${env.E:-e}>'\nF = '<${env.F}>'",
        );
        let environment =
            caller(&[("A", "1"), ("E", ""), ("F", "")], &[("A", "2"), ("B", "2")], &[]);
        let filled = environment.substitute(&service);
        let words: Vec<_> = filled.run.iter().map(|word| word.as_literal().unwrap()).collect();
        assert_eq!(words, ["x", "1", "2", "c"]);
        let env = filled.env.values().map(ToString::to_string).collect::<Vec<_>>();
        assert_eq!(env, ["<e>", "<>"]);
    }

    #[test]
    fn env_files_cannot_set_reserved_variables() {
        let caller_variables = [
            ("HOME", "/h"),
            ("A", "own"),
            ("PORT", "1"),
            ("OTEL_EXPORTER_OTLP_HEADERS", "authorization=Bearer%20others"),
            ("OTEL_SERVICE_NAME", "others"),
            ("SYNOD_INSTANCE", "other-0-1"),
            ("SYNOD_TOKEN", "others"),
        ];
        let file = [
            ("SYNOD_URL", "u"),
            ("A", "file"),
            ("PORT", "2"),
            ("PORT_HTTP", "2"),
            ("PORTAL", "p"),
            ("SYNOD_APP", "x"),
        ];
        let inherited =
            caller(&caller_variables, &[("D", "d")], &file).inherited(&service("run = 'x'"));
        let expected =
            [("A", "file"), ("HOME", "/h"), ("PORT", "1"), ("PORTAL", "p"), ("SYNOD_URL", "u")];
        assert_eq!(inherited, pairs(&expected));
    }

    #[test]
    fn only_referenced_variables_count_as_changed() {
        let service =
            service("run = 'x ${env.A}'\nenv_file = 'x.env'\nenv = { B = '${env.B:-1}' }");
        let old = caller(&[("A", "1"), ("C", "1")], &[], &[("F", "1"), ("G", "1"), ("PORT", "1")]);
        let check = |new: SuppliedEnvironment, names: &[&str]| {
            assert_eq!(new.changed_for_service(&service, &old), names);
        };
        check(old.clone(), &[]);
        let file = [("F", "1"), ("G", "1")];
        check(caller(&[("A", "1"), ("C", "2"), ("D", "2"), ("B", "1")], &[], &file), &[]);
        check(
            caller(&[("B", "2")], &[("A", "2")], &[("F", "2"), ("H", "1")]),
            &["A", "B", "F", "G", "H"],
        );
    }

    #[test]
    fn ignores_session_variables() {
        let old = caller(&[("TOKEN", "1"), ("SHLVL", "1"), ("GONE", "1")], &[], &[]);
        let new =
            [("PATH", "/x"), ("TOKEN", "2"), ("SHLVL", "2"), ("SSH_TTY", "pts/1"), ("_", "x")];
        assert_eq!(caller(&new, &[], &[]).changed_variables(&old), ["TOKEN"]);
    }

    #[test]
    fn debug_omits_values() {
        assert_eq!(format!("{:?}", caller(&[("A", "secret")], &[], &[])), "{\"A\"}");
    }
}
