//! Reads `retry`, `deadline`, `breaker` and `balance`, of a route or a service.

use std::ops::RangeInclusive;

use synod_spec::{Balance, Breaker, Resilience, Retry};
use synod_toml::TomlNode;

use crate::defaults;
use crate::http_syntax::parse_method;
use crate::reader::{ManifestReader, one_or_many};
use crate::section::{ManifestSection, SectionKeys};

pub(crate) const RESILIENCE_KEYS: [&str; 4] = ["balance", "breaker", "deadline", "retry"];
const RETRY_KEYS: SectionKeys =
    SectionKeys::new(&["attempts", "backoff", "budget", "methods", "on", "timeout"]);
const BREAKER_KEYS: SectionKeys = SectionKeys::new(&["eject", "failures", "max_ejected"]);
const ERROR_STATUSES: RangeInclusive<u16> = 400..=599;

pub(crate) fn read_resilience(
    reader: &ManifestReader<'_>,
    section: &ManifestSection<'_>,
) -> Resilience {
    Resilience {
        retry: section.get("retry").and_then(|node| read_retry(reader, node)),
        deadline: section.duration("deadline", defaults::ROUTE_TIMEOUT_RANGE),
        breaker: section.get("breaker").and_then(|node| read_breaker(reader, node)),
        balance: section.parsed("balance", |text| match text {
            "latency" => Ok(Balance::Latency),
            "round-robin" => Ok(Balance::RoundRobin),
            _ => Err(format!("must be \"latency\" or \"round-robin\", found {text:?}")),
        }),
    }
}

fn read_retry(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<Retry> {
    let section = ManifestSection::open(reader, node, &RETRY_KEYS)?;
    let on = section.get("on").map(|node| {
        one_or_many(node)
            .iter()
            .filter_map(|node| reader.short_integer(node, ERROR_STATUSES))
            .collect()
    });
    let default = defaults::retry();
    Some(Retry {
        attempts: section.integer("attempts", 1..=10).unwrap_or(default.attempts),
        on: on.unwrap_or(default.on),
        methods: section.nonempty_strings("methods", parse_method).unwrap_or(default.methods),
        timeout: section.duration("timeout", defaults::ROUTE_TIMEOUT_RANGE),
        backoff: section
            .duration("backoff", defaults::CALL_BACKOFF_RANGE)
            .unwrap_or(default.backoff),
        budget_percent: section.parsed("budget", parse_percent).unwrap_or(default.budget_percent),
    })
}

fn read_breaker(reader: &ManifestReader<'_>, node: &TomlNode) -> Option<Breaker> {
    let section = ManifestSection::open(reader, node, &BREAKER_KEYS)?;
    let Breaker { failures, eject, max_ejected_percent } = defaults::BREAKER;
    Some(Breaker {
        failures: section.integer("failures", 1..=10_000).unwrap_or(failures),
        eject: section.duration("eject", defaults::ROUTE_TIMEOUT_RANGE).unwrap_or(eject),
        max_ejected_percent: section
            .parsed("max_ejected", parse_percent)
            .unwrap_or(max_ejected_percent),
    })
}

fn parse_percent(text: &str) -> Result<u32, String> {
    let percent = text.strip_suffix('%').and_then(|digits| digits.parse().ok());
    percent
        .filter(|percent| *percent <= 100)
        .ok_or_else(|| format!("must be \"0%\" to \"100%\", found {text:?}"))
}
