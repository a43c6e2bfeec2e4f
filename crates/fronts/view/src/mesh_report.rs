//! Joins an app's mesh rules with the observed calls.

use std::collections::{BTreeMap, BTreeSet};

use synod_api::{
    MeshCalls, MeshReport, MeshReportMode, MeshSuggestion, MeshTargetRules, MeshVerdict,
};
use synod_diagnosis::{RuleReview, RuleSuggestion, deciding_app};
use synod_jobs::{AppReadError, Jobs};
use synod_mesh::{EdgeKey, EdgeVerdict, MeshEdge, effective_rules};
use synod_spec::{App, MeshMode};

use crate::ObservedEdges;

/// Builds the report of `app`. `observed` is `None` if Synod does not see the calls.
///
/// # Errors
/// Fails if another app that `app` has called cannot be read.
pub async fn mesh_report(
    jobs: &Jobs,
    app: &App,
    observed: Option<ObservedEdges>,
) -> Result<MeshReport, AppReadError> {
    let is_observed = observed.is_some();
    let ObservedEdges { mut edges, missing } = observed.unwrap_or_default();
    let prefix = format!("{}/", app.name);
    edges.retain(|edge| {
        edge.key.caller.starts_with(&prefix) || edge.key.target.starts_with(&prefix)
    });
    let denied = edges.iter().filter(|edge| edge.key.verdict != EdgeVerdict::Allowed);
    let names: BTreeSet<_> = denied.filter_map(|edge| deciding_app(&edge.key)).collect();
    let mut others = Vec::new();
    for name in names.into_iter().filter(|name| *name != app.name) {
        match jobs.app(name).await {
            Ok(other) => others.push(other),
            Err(AppReadError::NotFound(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(MeshReport {
        is_observed,
        at_ms: synod_sys::clock::now_ms(),
        missing_nodes: missing,
        ..review(app, &others, edges)
    })
}

fn review(app: &App, others: &[App], edges: Vec<MeshEdge>) -> MeshReport {
    let own = RuleReview::new(app);
    let others: Vec<_> = others.iter().filter_map(RuleReview::new).collect();
    let mut suggestion = own.as_ref().map(|own| own.suggest(&edges)).unwrap_or_default();
    let mut calls = Vec::new();
    for mut edge in edges {
        let denying = own.iter().chain(&others).find(|review| review.still_denies(&edge));
        // The rule may have changed since the last call.
        edge.reason = denying.and_then(|review| review.reason(&edge.key)).unwrap_or(edge.reason);
        if denying.is_some() && deciding_app(&edge.key) != Some(&app.name) {
            suggestion.skip_foreign(&edge.key);
        }
        calls.push(convert_edge(edge, denying));
    }
    let rules = effective_rules(app).into_iter().map(|(name, target)| {
        (name, MeshTargetRules { is_derived: target.is_derived, allow: strings(&target.rules) })
    });
    let egress = app.mesh.iter().flat_map(|mesh| &mesh.egress);
    MeshReport {
        app: app.name.clone(),
        mode: match app.mesh.as_ref().map(|mesh| mesh.mode) {
            None => MeshReportMode::Off,
            Some(MeshMode::Audit) => MeshReportMode::Audit,
            Some(MeshMode::Enforce) => MeshReportMode::Enforce,
        },
        rules: rules.collect(),
        egress: egress.map(|(service, rules)| (service.clone(), strings(rules))).collect(),
        edges: calls,
        suggestion: convert_suggestion(&suggestion),
        ..MeshReport::default()
    }
}

/// `denying` has the rules that still deny the calls.
fn convert_edge(edge: MeshEdge, denying: Option<&RuleReview<'_>>) -> MeshCalls {
    let missing_rule = denying.and_then(|review| review.missing_rule(&edge.key).ok());
    let MeshEdge { key, count, encrypted, reason, last_ms } = edge;
    let EdgeKey { caller, target, port, verdict, request } = key;
    let verdict = match verdict {
        EdgeVerdict::Allowed => MeshVerdict::Allowed,
        EdgeVerdict::Denied => MeshVerdict::Denied,
        EdgeVerdict::WouldDeny => MeshVerdict::WouldDeny,
    };
    MeshCalls {
        caller,
        target,
        port,
        verdict,
        request,
        count,
        encrypted,
        last_ms,
        reason,
        lacks_rule: denying.is_some(),
        missing_rule,
    }
}

fn convert_suggestion(suggestion: &RuleSuggestion) -> MeshSuggestion {
    let [allow, egress] = [&suggestion.allow, &suggestion.egress].map(|lists| {
        BTreeMap::from_iter(lists.iter().map(|(name, list)| (name.clone(), list.entries())))
    });
    let skipped = suggestion.skipped.iter().cloned().collect();
    MeshSuggestion { allow, egress, skipped, toml: suggestion.to_string() }
}

fn strings(rules: &[impl ToString]) -> Vec<String> {
    rules.iter().map(ToString::to_string).collect()
}
