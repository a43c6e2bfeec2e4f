//! A manifest under construction. Commands and values are in manifest syntax; paths are unescaped.

use std::collections::BTreeSet;

pub(crate) use synod_compose::dns_label;

use crate::command::RunCommand;
use crate::path;
use crate::project::Project;

pub(crate) struct ManifestDraft {
    pub(crate) app: String,
    pub(crate) source: String,
    pub(crate) services: Vec<DraftService>,
    /// Issues that concern no particular service. `finish` appends those of the services.
    pub(crate) issues: Vec<ImportIssue>,
    /// The service that the app's default route points to.
    pub(crate) route_target: Option<String>,
}

/// A setting that could not be imported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportIssue {
    /// The affected service or file.
    pub subject: String,
    /// A description, including the source location.
    pub problem: String,
    pub remedy: String,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct DraftService {
    pub(crate) name: String,
    /// Explanations to write above the service's table.
    pub(crate) comments: Vec<String>,
    pub(crate) issues: Vec<ImportIssue>,
    /// Whether the service can't run yet, and is commented out.
    pub(crate) is_disabled: bool,
    pub(crate) profiles: Vec<String>,
    pub(crate) is_task: bool,
    /// Whether the service stays down after it exits with success.
    pub(crate) may_finish: bool,
    pub(crate) dir: String,
    pub(crate) build: Option<String>,
    pub(crate) run: Option<RunCommand>,
    pub(crate) data: Option<String>,
    pub(crate) user: Option<String>,
    pub(crate) instances: Option<u16>,
    pub(crate) ports: Vec<DraftPort>,
    pub(crate) needs: Vec<String>,
    pub(crate) env: Vec<(String, String)>,
    pub(crate) env_files: Vec<String>,
    pub(crate) ready: Option<String>,
    pub(crate) stop_signal: Option<String>,
    pub(crate) stop_grace: Option<String>,
    /// The directory that the build creates next to the sources.
    pub(crate) generated_dir: Option<&'static str>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DraftPort {
    /// `None` is `"auto"`.
    pub(crate) fixed: Option<u16>,
    pub(crate) protocol: &'static str,
}

impl DraftPort {
    pub(crate) const AUTO: Self = Self { fixed: None, protocol: "http" };
}

impl ManifestDraft {
    pub(crate) fn new(name: &str) -> Self {
        let (source, services, issues) = Default::default();
        Self { app: dns_label(name), source, services, issues, route_target: None }
    }

    /// Creates an empty service with an unused name based on `wanted`.
    pub(crate) fn new_service(&self, wanted: &str, dir: &str) -> DraftService {
        let name = free_name(wanted, |name| self.services.iter().any(|other| other.name == name));
        DraftService { name, dir: dir.to_owned(), ..DraftService::default() }
    }

    /// Finalizes the parts that depend on all services: needs, the route and the list of issues.
    pub(crate) fn finish(&mut self) {
        self.drop_unavailable_needs();
        let is_routable = |service: &&DraftService| service.is_routable();
        let named = self.services.iter().filter(is_routable).find(|service| {
            self.route_target.as_ref().is_none_or(|target| *target == service.name)
        });
        self.route_target = named.map(|service| service.name.clone());
        let service_issues = self.services.iter().flat_map(|service| service.issues.clone());
        self.issues = [self.issues.clone(), service_issues.collect()].concat();
    }

    pub(crate) fn names(&self, is_wanted: impl Fn(&DraftService) -> bool) -> Vec<String> {
        let wanted = self.services.iter().filter(|service| is_wanted(service));
        wanted.map(|service| service.name.clone()).collect()
    }

    /// Removes needs on services that are disabled or in other profiles, which would make the
    /// manifest invalid.
    fn drop_unavailable_needs(&mut self) {
        let all = self.services.clone();
        for service in self.services.iter_mut().filter(|service| !service.is_disabled) {
            let (available, unavailable) = service.needs.iter().cloned().partition(|name| {
                all.iter().any(|other| other.name == *name && other.is_available_to(service))
            });
            service.needs = available;
            for name in Vec::into_iter(unavailable) {
                service.comment(format!("Add \"{name}\" to `needs` once that service runs."));
            }
        }
    }

    pub(crate) fn generated_dirs(&self) -> Vec<String> {
        let running = self.services.iter().filter(|service| !service.is_disabled);
        let dirs = running.flat_map(|service| {
            let data = service.data.as_ref().and_then(|data| data.split('/').next());
            data.into_iter().chain(service.generated_dir)
        });
        dirs.map(str::to_owned).collect::<BTreeSet<_>>().into_iter().collect()
    }
}

impl DraftService {
    pub(crate) fn comment(&mut self, comment: impl Into<String>) {
        self.comments.push(comment.into());
    }

    pub(crate) fn add_issue(&mut self, problem: impl Into<String>, remedy: impl Into<String>) {
        let (subject, problem, remedy) = (self.name.clone(), problem.into(), remedy.into());
        let issue = ImportIssue { subject, problem, remedy };
        if !self.issues.contains(&issue) {
            self.issues.push(issue);
        }
    }

    pub(crate) fn disable(&mut self, problem: impl Into<String>, remedy: impl Into<String>) {
        self.is_disabled = true;
        self.add_issue(problem, remedy);
    }

    /// Returns the name or path by which to run `program`. Disables the service if it is not
    /// installed.
    pub(crate) fn require_program(&mut self, project: &dyn Project, program: &str) -> String {
        project.program(program).unwrap_or_else(|| {
            let remedy = "install it, then uncomment the service, or run `synod init --force`";
            self.disable(format!("`{program}` is not installed"), remedy);
            program.to_owned()
        })
    }

    /// Adds the directory's `.env` as an env file, so that editing it replaces the service's
    /// instances.
    pub(crate) fn add_dotenv(&mut self, project: &dyn Project) {
        let file = path::join(&self.dir, ".env");
        self.env_files.extend(project.text(&file).map(|_| file));
    }

    pub(crate) fn add_build_step(&mut self, step: &str) {
        self.build = Some(match self.build.take() {
            Some(before) => format!("{before} && {step}"),
            None => step.to_owned(),
        });
    }

    pub(crate) fn set_env(&mut self, name: &str, value: impl Into<String>) {
        match self.env.iter_mut().find(|(known, _)| known == name) {
            Some((_, old)) => *old = value.into(),
            None => self.env.push((name.to_owned(), value.into())),
        }
    }

    pub(crate) fn env(&self, name: &str) -> Option<&str> {
        self.env.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// Returns the command's words and the variables' values.
    pub(crate) fn texts_mut(&mut self) -> impl Iterator<Item = &mut String> {
        let words = self.run.iter_mut().flat_map(RunCommand::texts_mut);
        words.chain(self.env.iter_mut().map(|(_, value)| value))
    }

    /// Returns whether this service is enabled whenever `other` is.
    pub(crate) fn is_available_to(&self, other: &Self) -> bool {
        let shares_profiles = !other.profiles.is_empty()
            && other.profiles.iter().all(|profile| self.profiles.contains(profile));
        !self.is_disabled && (self.profiles.is_empty() || shares_profiles)
    }

    pub(crate) fn is_routable(&self) -> bool {
        let speaks_http = self.ports.first().is_some_and(|port| port.protocol == "http");
        speaks_http && !self.is_disabled && self.profiles.is_empty()
    }
}

pub(crate) fn free_name(wanted: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let name = dns_label(wanted);
    let numbered = (2..).map(|number| format!("{name}-{number}"));
    let mut names = std::iter::once(name.clone()).chain(numbered);
    names.find(|name| !is_taken(name)).expect("the sequence of names is infinite")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_text_to_valid_names() {
        for (text, name) in [
            ("My_Shop.v2", "my-shop-v2"),
            ("@acme/api", "acme-api"),
            ("2048", "app-2048"),
            ("商店", "app-1c1465"),
        ] {
            assert_eq!(dns_label(text), name);
        }
        assert_eq!(free_name("web_", |name| ["web", "web-2"].contains(&name)), "web-3");
    }
}
