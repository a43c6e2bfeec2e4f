//! What is wrong with a service that is ready: requests that fail, and an instance that has ended and was replaced.

use synod_placement::ServiceState;

use crate::blame::Blame;
use crate::finding::Finding;
use crate::printed::{fatal, last_error};
use crate::trace::Tree;
use crate::walk::blamed;
use crate::{Facts, Failing, Reason, Service};

/// Who is to blame for what has happened to it lately, by the last request that failed and by its last exit.
pub(crate) fn troubles<'a>(facts: &'a Facts, service: &'a Service) -> Vec<Blame<'a>> {
    if !service.is_well() || service.summary.state == ServiceState::Done {
        return Vec::new();
    }
    let found = failing(facts, service).into_iter().chain(crashed(service));
    found.map(|blame| Blame { is_felt: true, ..blame }).collect()
}

fn failing<'a>(facts: &'a Facts, service: &'a Service) -> Option<Blame<'a>> {
    let Failing { counts, trace } = service.failing.as_ref()?;
    let tree = Tree::new(trace);
    let failed = tree.failed_in(service.name())?;
    let finding = Finding::new(&tree, failed, facts);
    let name = service.name().1;
    let text = match counts {
        Some((failed, all)) => {
            format!(
                "{name} has failed {failed} of {all} requests in ten minutes; this is the last one"
            )
        }
        None => format!("{name} has failed a request"),
    };
    let at_ms = Some(trace.spans[failed].start_us / 1000);
    let counted = Reason { at_ms, ..Reason::new(text, format!("synod why {}", trace.id)) };
    let mut blame =
        finding.missed.and_then(|missed| blamed(facts, missed, true)).unwrap_or_else(|| {
            let Finding { app, service: name, rule, what, remedy, .. } = &finding;
            match facts.service((app, name)) {
                Some(other) => Blame::new(other, rule, what, remedy),
                None => Blame::new(service, rule, format!("in {app}/{name}: {what}"), remedy),
            }
        });
    blame.why.splice(..0, finding.why);
    if blame.service.name() == service.name() {
        blame.why.insert(0, counted);
    } else {
        blame.led.push((service, counted));
    }
    Some(blame)
}

fn crashed(service: &Service) -> Option<Blame<'_>> {
    let mut lately = service.crashes.iter().filter(|crash| crash.at_ms >= service.lately_ms);
    let crash = lately.next_back()?;
    let line =
        fatal(&service.failed).map(|known| known.line).or_else(|| last_error(&service.failed));
    let (rule, what, remedy) = crash.told(line);
    let mut blame = Blame::new(service, rule, what, &remedy);
    blame.why.extend(line.map(|line| service.quoted(line)));
    let mut ended = crash.reason(service);
    ended.text.push_str(&match lately.count() {
        0 => ", and was started again".to_owned(),
        more => format!(", and was started again; {} such ends in ten minutes", more + 1),
    });
    blame.why.push(ended);
    Some(blame)
}
