//! Guesses a program's listening port from its sources.
//!
//! Each container has its own ports, but processes share the machine's. A program that reads `PORT`
//! gets a free port. Any other keeps its hard-coded port, if that is available.

use std::sync::LazyLock;

use regex_lite::Regex;

use crate::command::regex;
use crate::draft::{DraftPort, DraftService};
use crate::project::ProjectSource;

const GATEWAY_PORT: u16 = 8080;
/// Ports below this require root.
const FIRST_UNPRIVILEGED_PORT: u16 = 1024;

static READS_PORT: LazyLock<Regex> =
    LazyLock::new(|| regex(r#"env\.PORT\b|[(\[]\s*["']PORT["']|\$\{?PORT\b|\{\s*PORT\b.*env"#));
static HARD_CODED_PORT: LazyLock<Regex> = LazyLock::new(|| {
    let call = r"(?:listen\w*|bind|serve\w*|\.run|SocketAddr::from)\s*\(.*?";
    let setting = r#"^(?:const |let |var |server\.)?port\s*:?=\s*["':]*"#;
    regex(&format!(r"(?i)(?:{call}|{setting})\b(80|[1-9]\d{{3,4}})\b"))
});

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ListenPort {
    /// A hard-coded port, and its source location.
    Fixed(u16, String),
    Unknown,
    /// The port in `$PORT`.
    Variable,
}

impl ListenPort {
    pub(crate) fn detect(sources: &[ProjectSource]) -> Self {
        let lines = || sources.iter().flat_map(ProjectSource::lines);
        if lines().any(|(_, line)| line.contains("PORT") && READS_PORT.is_match(line)) {
            return Self::Variable;
        }

        let fixed =
            lines().filter(|(_, line)| may_contain_port(line)).find_map(|(location, line)| {
                let port = HARD_CODED_PORT.captures(line)?[1].parse().ok()?;
                Some(Self::Fixed(port, location.to_string()))
            });
        fixed.unwrap_or(Self::Unknown)
    }

    /// Assigns a port to a service that is known to listen. `others` already have theirs.
    pub(crate) fn assign(&self, service: &mut DraftService, others: &[DraftService]) {
        let port = match self {
            Self::Fixed(port, location) => claim_fixed_port(*port, location, service, others),
            Self::Unknown => {
                let remedy =
                    "make sure that it listens on $PORT, or write its number instead of \"auto\"";
                service.add_issue("its sources don't show which port it listens on", remedy);
                None
            }
            Self::Variable => None,
        };
        service.ports.push(DraftPort { fixed: port, ..DraftPort::AUTO });
    }
}

/// Cheaply rules out most lines, because the regex is slow. The fragments omit the first letter of
/// `listen`, `bind` and `serve`, to match either case.
fn may_contain_port(line: &str) -> bool {
    let has = |word| line.contains(word);
    line.contains(|c: char| c.is_ascii_digit())
        && ["isten", "ind(", "erve", ".run", "SocketAddr", "port", "Port", "PORT"]
            .into_iter()
            .any(has)
}

/// Returns `port` if it is available. Otherwise disables the service.
fn claim_fixed_port(
    port: u16,
    location: &str,
    service: &mut DraftService,
    others: &[DraftService],
) -> Option<u16> {
    let uses_port =
        |other: &&DraftService| other.ports.iter().any(|other| other.fixed == Some(port));
    let conflict = match others.iter().find(uses_port) {
        Some(other) => format!("service {} has that port", other.name),
        None if port == GATEWAY_PORT => "that is the gateway's port".to_owned(),
        None if port < FIRST_UNPRIVILEGED_PORT => "that port requires root".to_owned(),
        None if service.instances.is_some() => "only one instance can have that port".to_owned(),
        None => {
            service.comment(format!(
                "It listens on port {port} ({location}). Once it reads $PORT, write \"auto\": then an \
                 update starts the new instance before the old one stops."
            ));
            return Some(port);
        }
    };
    let problem = format!("it listens on port {port} ({location}), but {conflict}");
    service.disable(problem, "make it listen on the port in $PORT, then uncomment the service");
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_common_listen_patterns() {
        let fixed = |port| ListenPort::Fixed(port, "main:1".to_owned());
        for (line, expected) in [
            ("app.listen(process.env.PORT || 3000)", ListenPort::Variable),
            ("const { PORT = 3000 } = process.env", ListenPort::Variable),
            ("port = int(os.environ.get('PORT', 5000))", ListenPort::Variable),
            ("app.listen(5000, () => {})", fixed(5000)),
            ("const port = 3000", fixed(3000)),
            ("app.run(host='0.0.0.0', port=8000)", fixed(8000)),
            (r#"log.Fatal(http.ListenAndServe(":8000", nil))"#, fixed(8000)),
            (r#"TcpListener::bind("127.0.0.1:3000")"#, fixed(3000)),
            ("server.port=9090", fixed(9090)),
            ("cache = Redis(host='redis', port=6379)", ListenPort::Unknown),
            ("port = process.env.DB_PORT", ListenPort::Unknown),
            ("// app.listen(5000)", ListenPort::Unknown),
        ] {
            let source = ProjectSource { path: "main".to_owned(), text: line.to_owned() };
            assert_eq!(ListenPort::detect(&[source]), expected, "{line}");
        }
    }
}
