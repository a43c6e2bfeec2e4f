//! The calls that the mesh denied, for `synod why` and `synod ps`.
//!
//! A failed request yields no finding, because an older daemon lacks the route.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use synod_api::{MeshCalls, MeshReport, MeshReportMode, MeshVerdict};
use synod_client::AdminClient;
use synod_diagnosis::{CONNECTION_FAILED, Cause, MESH_DENIED, Reason, RuleReview};
use synod_mesh::{EdgeKey, EdgeVerdict, MeshEdge};
use synod_spec::{App, MeshMode};

use crate::RECENT_WINDOW;

/// The most findings per app, and the most calls that one finding quotes.
const FINDINGS_MAX: usize = 10;
const EVIDENCE_MAX: usize = 3;

/// Adds the denials of calls to and from an app, or one of its services.
pub(crate) async fn add(
    client: &AdminClient,
    app: &str,
    service: Option<&str>,
    causes: &mut Vec<Cause>,
) {
    let Ok(report) = client.app(app).show_mesh().await else { return };
    for denial in denials(&report, service) {
        // A call between two apps is in the reports of both.
        if causes.contains(&denial) {
            continue;
        }
        // A denial probably explains its caller's other problems.
        let of_caller = |cause: &Cause| {
            cause.rule != MESH_DENIED
                && denial.service.is_some()
                && (&cause.app, &cause.service) == (&denial.app, &denial.service)
        };
        for cause in causes.iter_mut().filter(|it| of_caller(it) && it.rule == CONNECTION_FAILED) {
            "the mesh has denied calls of this service; check those first"
                .clone_into(&mut cause.remedy);
        }
        causes.insert(causes.iter().position(of_caller).unwrap_or(causes.len()), denial);
    }
}

/// Returns one line about a meshed app.
pub async fn summary(client: &AdminClient, app: &str) -> Option<String> {
    summarize(&client.app(app).show_mesh().await.ok()?)
}

/// Returns a line about the calls that only audit mode let through, if there were any.
pub async fn audit_note(client: &AdminClient, app: &str) -> Option<String> {
    let report = client.app(app).show_mesh().await.ok()?;
    let calls = count(recent(&report, MeshVerdict::WouldDeny))?;
    Some(format!("note: the mesh would have denied {calls}; `synod mesh status {app}` lists them"))
}

/// Returns a warning if `app` ends an audit, and lacks rules for calls that the audit has seen.
pub async fn enforcement_note(client: &AdminClient, app: &App) -> Option<String> {
    app.mesh.as_ref().filter(|mesh| mesh.mode == MeshMode::Enforce)?;
    let report = client.app(&app.name).show_mesh().await.ok();
    let report = report.filter(|report| report.mode == MeshReportMode::Audit)?;
    let review = RuleReview::new(app)?;
    let denied = recent(&report, MeshVerdict::WouldDeny).filter(|calls| {
        let MeshCalls { caller, target, port, request, reason, .. } = (*calls).clone();
        let key = EdgeKey { caller, target, port, request, verdict: EdgeVerdict::WouldDeny };
        review.still_denies(&MeshEdge { key, reason, ..MeshEdge::default() })
    });
    Some(format!(
        "warning: the audit has recently seen {} that these rules deny; `synod mesh suggest {}` \
         prints the missing rules",
        count(denied)?,
        app.name
    ))
}

fn summarize(report: &MeshReport) -> Option<String> {
    let app = &report.app;
    let mut line = match report.mode {
        MeshReportMode::Off => return None,
        MeshReportMode::Audit => format!("{app} is in the mesh, in audit mode"),
        MeshReportMode::Enforce => format!("{app} is in the mesh"),
    };
    let denied = count(recent(report, MeshVerdict::Denied));
    if let Some(calls) = &denied {
        line += &format!("; {calls} recently denied, see `synod why {app}`");
    }
    match count(recent(report, MeshVerdict::WouldDeny)) {
        Some(calls) => line += &format!("; {calls} would be denied, see `synod mesh status {app}`"),
        None if denied.is_none() && report.is_observed && report.missing_nodes.is_empty() => {
            line += "; no recent call lacks a rule";
        }
        None => {}
    }
    Some(line)
}

/// Returns the recent calls with `verdict` that the current rules do not allow either.
fn recent(report: &MeshReport, verdict: MeshVerdict) -> impl Iterator<Item = &MeshCalls> {
    let since_ms = report.at_ms.saturating_sub(RECENT_WINDOW.as_secs() * 1000);
    report.edges.iter().filter(move |calls| {
        calls.verdict == verdict && calls.last_ms >= since_ms && report.still_denies(calls)
    })
}

fn deciding_app(calls: &MeshCalls) -> &str {
    let name = if calls.is_egress() { &calls.caller } else { &calls.target };
    name.split('/').next().unwrap_or_default()
}

fn count<'a>(edges: impl Iterator<Item = &'a MeshCalls>) -> Option<String> {
    match edges.map(|calls| calls.count).sum() {
        0_u64 => None,
        1 => Some("1 call".to_owned()),
        count => Some(format!("{count} calls")),
    }
}

/// Returns a finding for each caller and target, newest first.
fn denials(report: &MeshReport, service: Option<&str>) -> Vec<Cause> {
    let selected = service.map(|service| format!("{}/{service}", report.app));
    let mut pairs = BTreeMap::<_, Vec<_>>::new();
    for calls in recent(report, MeshVerdict::Denied) {
        if selected.iter().all(|name| [&calls.caller, &calls.target].contains(&name)) {
            pairs.entry((&calls.caller, &calls.target)).or_default().push(calls);
        }
    }
    let mut pairs: Vec<_> = pairs.into_values().collect();
    pairs.iter_mut().for_each(|edges| edges.sort_by_key(|calls| Reverse(calls.last_ms)));
    pairs.sort_by_key(|edges| Reverse(edges[0].last_ms));
    pairs.iter().take(FINDINGS_MAX).map(|edges| denial(edges)).collect()
}

/// `edges` have one caller and one target, and the newest is first.
fn denial(edges: &[&MeshCalls]) -> Cause {
    let newest = edges[0];
    let (MeshCalls { caller, target, reason, .. }, app) = (newest, deciding_app(newest));
    let evidence = edges.iter().take(EVIDENCE_MAX).map(|calls| {
        let mut text = count([*calls].into_iter()).unwrap_or_default();
        if !calls.port.is_empty() {
            text += &format!(" to port {}", calls.port);
        }
        if !calls.request.is_empty() {
            text += &format!(": {}", calls.request);
        }
        let command = Some(format!("synod mesh status {app}"));
        Reason { text, at_ms: Some(calls.last_ms), command }
    });
    let list = if newest.is_egress() { "`egress`" } else { "`[allow]`" };
    let missing = edges.iter().take(EVIDENCE_MAX).filter_map(|calls| calls.missing_rule.as_ref());
    let mut missing = Vec::from_iter(missing.map(|rule| format!("\"{rule}\"")));
    missing.dedup();
    let remedy = match (!missing.is_empty()).then(|| missing.join(" and ")) {
        Some(rules) => format!(
            "if the call is intended, {list} needs {rules}; `synod mesh suggest {app}` prints \
             the whole list"
        ),
        None => format!(
            "if the call is intended, write a rule for it in {list}; `synod mesh rules {app}` \
             shows the current ones"
        ),
    };
    let service = caller.split_once('/').filter(|(_, name)| !name.contains('.'));
    Cause {
        app: Some(service.map_or(app, |(app, _)| app).to_owned()),
        service: service.map(|(_, name)| name.to_owned()),
        rule: MESH_DENIED,
        problem: format!("the mesh denies calls from {caller} to {target}: {reason}"),
        reasons: evidence.collect(),
        remedy,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_000_000;

    fn report(change: fn(&mut MeshCalls)) -> MeshReport {
        let mut calls = MeshCalls {
            caller: "shop/web".into(),
            target: "shop/pay".into(),
            verdict: MeshVerdict::Denied,
            count: 2,
            last_ms: NOW_MS,
            reason: "[allow] has pay = []".into(),
            lacks_rule: true,
            ..MeshCalls::default()
        };
        change(&mut calls);
        let (app, mode) = ("shop".into(), MeshReportMode::Enforce);
        MeshReport { app, mode, at_ms: NOW_MS, edges: vec![calls], ..MeshReport::default() }
    }

    #[test]
    fn denial_is_a_finding_of_app_caller_and_target() {
        let problem = "the mesh denies calls from shop/web to shop/pay: [allow] has pay = []";
        for service in [None, Some("web"), Some("pay")] {
            assert_eq!(denials(&report(|_| {}), service)[0].problem, problem);
        }
        assert_eq!(denials(&report(|_| {}), Some("db")), []);
        let line = "shop is in the mesh; 2 calls recently denied, see `synod why shop`";
        assert_eq!(summarize(&report(|_| {})).as_deref(), Some(line));
    }

    #[test]
    fn old_resolved_and_audited_denials_are_no_findings() {
        for report in [
            report(|calls| calls.last_ms = 1),
            report(|calls| calls.lacks_rule = false),
            report(|calls| calls.verdict = MeshVerdict::WouldDeny),
            MeshReport { mode: MeshReportMode::Audit, ..report(|_| {}) },
        ] {
            assert_eq!(denials(&report, None), []);
        }
        assert_eq!(summarize(&MeshReport::default()), None);
    }
}
