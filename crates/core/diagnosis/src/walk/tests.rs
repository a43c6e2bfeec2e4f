use synod_placement::{
    Bindings, Desired, Instance, InstanceStatus, JobSummary, Phase, ServiceState,
};
use synod_spec::{Kind, Need, NeedCondition};

use super::*;
use crate::{DiskFacts, GatewayResponse, TimelineChange, diagnose_response, diagnose_services};

pub(crate) fn service(name: &str, state: ServiceState) -> ServiceFacts {
    let summary = JobSummary {
        app: "shop".into(),
        service: name.into(),
        kind: Kind::Service,
        state,
        desired: 1,
        running: 0,
        ready: u32::from(state == ServiceState::Ready),
        reason: None,
    };
    ServiceFacts {
        summary,
        is_from_daemon: true,
        is_external: false,
        needs: Vec::new(),
        callees: Vec::new(),
        failing_since_ms: None,
        instances: Vec::new(),
        addresses: Vec::new(),
        unexpected_ports: Vec::new(),
        loopback_only_port: None,
        clashing_variable: None,
        memory_limit: None,
        failure_output: Vec::new(),
        recent_output: Vec::new(),
        survived_lines: 0,
        suspended_pid: None,
        port_holder: None,
        recent_since_ms: 0,
        crashes: Vec::new(),
        stopped_periods: Vec::new(),
        failed_requests: None,
        slow_request: None,
    }
}

/// Returns a service whose last run failed with this cause and output.
fn failed(name: &str, cause: ExitCause, output: &[&str]) -> ServiceFacts {
    let exit = Exit { cause, failure: true, at_ms: 100, unobserved: false };
    let instance = Instance {
        id: format!("{name}-0-7"),
        app: "shop".into(),
        service: name.into(),
        slot: 0,
        version: "v2".into(),
        restart_nonce: 0,
        directory: 0,
        node: None,
        desired: Desired::Hold,
        on_standby: false,
        wait_reasons: Vec::new(),
        failures: 3,
        restarts: 3,
        not_before_ms: 0,
        created_ms: 0,
        reservation: None,
        run: None,
        previous_exit: Some(exit),
    };
    ServiceFacts {
        instances: vec![(instance, None)],
        failure_output: output.iter().map(|line| (*line).to_owned()).collect(),
        ..service(name, ServiceState::Failed)
    }
}

pub(crate) fn with_need(mut service: ServiceFacts, other: &str) -> ServiceFacts {
    service.needs.push(Need { service: other.into(), condition: NeedCondition::Ready });
    service
}

pub(crate) fn facts_with(services: Vec<ServiceFacts>) -> SystemFacts {
    SystemFacts { services, ..SystemFacts::default() }
}

const AUTH_FAILURE_LINE: &str = "FATAL:  password authentication failed for user \"shop\"";

#[test]
fn follows_needs_to_failed_service() {
    let facts = facts_with(vec![
        with_need(service("web", ServiceState::Pending), "api"),
        with_need(service("api", ServiceState::Pending), "db"),
        failed("db", ExitCause::Code(1), &["Error: No such file or directory: 'pg.conf'"]),
        service("mail", ServiceState::Ready),
    ]);
    let causes = diagnose_services(&facts, None);
    assert_eq!(causes.len(), 1, "{causes:#?}");
    assert_eq!(causes[0].problem, "shop/db fails: the file pg.conf is missing");
    assert!(
        causes[0].reasons.iter().any(|reason| reason.text == "this affects shop/api, shop/web"),
        "{causes:#?}"
    );
    let web = &diagnose_services(&facts, Some(("shop", "web")))[0];
    assert_eq!(
        web.problem,
        "shop/web is not started, because shop/db fails: the file pg.conf is missing"
    );
    assert_eq!(web.reasons[0].text, "web waits: api is not ready (0 of 1)");
    assert_eq!(web.reasons[1].text, "api waits: db is not ready (0 of 1)");
    assert_eq!(diagnose_services(&facts, Some(("shop", "mail"))), []);
}

#[test]
fn follows_refused_connection_by_address() {
    let line = "Error: connect ECONNREFUSED 127.0.0.1:20001";
    let mut cache = service("cache", ServiceState::Stopped);
    cache.addresses = vec!["127.0.0.1:20001".into()];
    let facts = facts_with(vec![failed("api", ExitCause::Code(1), &[line]), cache.clone()]);
    let api = &diagnose_services(&facts, Some(("shop", "api")))[0];
    assert_eq!(api.problem, "shop/api fails, because shop/cache is stopped");
    assert_eq!((api.rule, &*api.remedy), ("stopped", "`synod up` starts it"));
    // A stopped service is not a problem in itself.
    assert_eq!(diagnose_services(&facts_with(vec![cache.clone()]), None), []);
    cache.addresses = vec!["127.0.0.1:2000".into()];
    let facts = facts_with(vec![failed("api", ExitCause::Code(1), &[line]), cache]);
    assert_eq!(diagnose_services(&facts, None)[0].rule, "nobody-listens");
}

#[test]
fn infers_callee_from_manifest() {
    let mut api = failed("api", ExitCause::Code(1), &["Error: Server closed the connection"]);
    let others =
        || [service("queue", ServiceState::Failed), service("cache", ServiceState::Stopped)];
    let problem = |api: &ServiceFacts| {
        let facts = facts_with([&[api.clone()][..], &others()].concat());
        diagnose_services(&facts, Some(("shop", "api"))).remove(0).problem
    };
    assert_eq!(problem(&api), "shop/api fails: Redis closed the connection");
    api.callees = vec!["cache".into()];
    assert_eq!(problem(&api), "shop/api fails, because shop/cache is stopped");
}

#[test]
fn reports_output_exit_and_preceding_change() {
    let mut facts =
        facts_with(vec![failed("api", ExitCause::Code(1), &["hello", AUTH_FAILURE_LINE])]);
    let change = |at_ms, app: &str, text: &str| TimelineChange {
        at_ms,
        app: Some(app.into()),
        service: None,
        text: text.into(),
    };
    facts.changes = vec![
        change(50, "shop", "deployed: env changed"),
        change(60, "other", "deployed"),
        change(200, "shop", "leader"),
    ];
    let api = diagnose_services(&facts, None).remove(0);
    assert_eq!(api.problem, "shop/api fails: PostgreSQL refuses the password of the user shop");
    let reason: Vec<_> =
        api.reasons.iter().map(|reason| (reason.text.as_str(), reason.at_ms)).collect();
    let output = format!("api printed: {AUTH_FAILURE_LINE}");
    let change = "last change before the failure: deployed: env changed";
    let expect = [
        (output.as_str(), None),
        ("exited with code 1, 3 times in a row", Some(100)),
        (change, Some(50)),
    ];
    assert_eq!(reason, expect);
    // A change after the first failure is not its cause.
    facts.services[0].failing_since_ms = Some(40);
    assert!(
        !diagnose_services(&facts, None)[0]
            .reasons
            .iter()
            .any(|reason| reason.text.contains("change before"))
    );
}

#[test]
fn prefers_failing_service_over_logging_one() {
    let mut db = service("db", ServiceState::Ready);
    db.recent_output = vec![AUTH_FAILURE_LINE.into()];
    let causes = diagnose_services(
        &facts_with(vec![db, failed("api", ExitCause::Code(1), &[AUTH_FAILURE_LINE])]),
        None,
    );
    assert_eq!(causes.len(), 1, "{causes:#?}");
    assert!(causes[0].problem.starts_with("shop/api fails"), "{causes:#?}");
    assert!(
        causes[0].reasons.iter().any(|reason| reason.text == "the same problem occurs in shop/db"),
        "{causes:#?}"
    );
}

#[test]
fn describes_each_exit_cause() {
    let check = |cause, output: &[&str], rule: &str, problem: &str| {
        let causes = diagnose_services(&facts_with(vec![failed("api", cause, output)]), None);
        assert_eq!((causes[0].rule, &*causes[0].problem), (rule, problem));
        assert!(!causes[0].remedy.is_empty());
    };
    let reason = "port http (80) is already in use by process 7; stop that process";
    check(
        ExitCause::StartFailed(reason.into()),
        &[],
        "not-started",
        "shop/api fails: port http (80) is already in use by process 7",
    );
    check(
        ExitCause::OutOfMemory,
        &["hello"],
        "out-of-memory",
        "shop/api fails: the system killed it because memory ran out",
    );
    check(
        ExitCause::Signal(11),
        &[],
        "failed",
        "shop/api fails: it was killed by signal 11, and printed nothing; the cause is unknown",
    );
    check(ExitCause::Code(1), &["KeyError: 'A'"], "failed", "shop/api fails: KeyError: 'A'");
    let recovered = ["connect ECONNREFUSED 127.0.0.1:1, retrying", "connected", "KeyError: 'A'"];
    check(ExitCause::Code(1), &recovered, "failed", "shop/api fails: KeyError: 'A'");
}

#[test]
fn distinguishes_wrong_port_from_slow_start() {
    let mut web = failed("web", ExitCause::Code(1), &[]);
    web.summary.state = ServiceState::Starting;
    web.instances[0].0.previous_exit = None;
    web.instances[0].1 = Some(InstanceStatus {
        id: "web-0-7".into(),
        phase: Phase::Running,
        ready: false,
        standby_address: None,
        reason: Some("ready: a connection to port 4000 failed: connection refused".into()),
        pid: Some(7),
        ports: [("http".into(), 4000)].into(),
        started_ms: Some(1),
        ready_ms: None,
        files_unchanged: true,
        has_private_ports: false,
        address: None,
        unenforced_limits: Vec::new(),
        pod: None,
        exit: None,
        bindings: Bindings::default(),
        reload_error: None,
        failed_bindings: Bindings::default(),
    });
    let problem = |web: &ServiceFacts| {
        diagnose_services(&facts_with(vec![web.clone()]), None).remove(0).problem
    };
    let refused = "a connection to port 4000 failed: connection refused";
    assert_eq!(problem(&web), format!("shop/web is not ready: {refused}"));
    web.unexpected_ports = vec![3000];
    assert_eq!(
        problem(&web),
        "shop/web is not ready: it listens on port 3000, not on its assigned port"
    );
}

#[test]
fn reports_failing_update() {
    let mut web = failed("web", ExitCause::Code(1), &["KeyError: 'STRIPE_KEY'"]);
    web.summary.state = ServiceState::Updating;
    let causes = diagnose_services(&facts_with(vec![web.clone()]), None);
    assert_eq!(causes[0].problem, "shop/web fails in its new version: KeyError: 'STRIPE_KEY'");
    web.instances[0].0.failures = 0;
    assert_eq!(diagnose_services(&facts_with(vec![web]), None), []);
}

#[test]
fn reports_full_disk_without_errors() {
    let disk = |free| DiskFacts {
        path: "/data".into(),
        free,
        size: 10 << 30,
        services: vec!["shop/db".into()],
    };
    let mut facts =
        facts_with(vec![service("db", ServiceState::Ready), service("web", ServiceState::Ready)]);
    facts.disks = vec![disk(1 << 20)];
    assert_eq!(diagnose_services(&facts, None)[0].problem, "the disk of shop/db is full");
    assert_eq!(diagnose_services(&facts, Some(("shop", "db"))).len(), 1);
    assert_eq!(diagnose_services(&facts, Some(("shop", "web"))), []);
    facts.disks = vec![disk(1 << 30)];
    assert_eq!(diagnose_services(&facts, None), []);
}

#[test]
fn diagnoses_gateway_responses() {
    let facts = facts_with(vec![failed("api", ExitCause::Code(1), &[AUTH_FAILURE_LINE])]);
    let url = "http://shop.localhost:8080/".to_owned();
    let response = GatewayResponse {
        url: url.clone(),
        status: 503,
        cause: Some("no_endpoints".into()),
        detail: Some("no ready instance of shop/api".into()),
        service: Some("shop/api".into()),
        ..GatewayResponse::default()
    };
    let causes = diagnose_response(&response, &facts);
    let refused = "shop/api fails: PostgreSQL refuses the password of the user shop";
    assert_eq!(causes[0].problem, format!("{url} gets 503: {refused}"));

    let redirect_loop = GatewayResponse {
        status: 302,
        redirects: vec![format!("{url}login"), url.clone()],
        ..response.clone()
    };
    assert_eq!(diagnose_response(&redirect_loop, &facts)[0].rule, "endless-redirect");
    let bypassing =
        GatewayResponse { redirects: vec!["http://shop.localhost:4000/b".into()], ..redirect_loop };
    let cause = &diagnose_response(&bypassing, &facts)[0];
    assert_eq!(cause.problem, format!("{url} redirects to port 4000, bypassing the gateway"));

    let service_error = GatewayResponse {
        status: 500,
        cause: None,
        output: vec!["KeyError: 'x'".into()],
        ..response.clone()
    };
    assert_eq!(
        diagnose_response(&service_error, &facts)[0].problem,
        format!("{url} gets 500: KeyError: 'x'")
    );
    let unrouted = GatewayResponse {
        status: 404,
        cause: Some("no_route".into()),
        service: None,
        ..response.clone()
    };
    assert_eq!(diagnose_response(&unrouted, &facts)[0].rule, "no-route");
    let ok = GatewayResponse { status: 200, cause: None, ..response };
    assert_eq!(diagnose_response(&ok, &facts), []);
    let slow = diagnose_response(&GatewayResponse { took_ms: 5000, ..ok }, &facts).remove(0);
    assert_eq!((slow.rule, slow.problem), ("slow", format!("{url} gets 200 after 5000 ms")));
}

#[test]
fn names_memory_limit_loopback_port_and_clashing_variable() {
    let cause = |service| diagnose_services(&facts_with(vec![service]), None).remove(0);
    let killed = failed("web", ExitCause::OutOfMemory, &[]);
    let problem = cause(ServiceFacts { memory_limit: Some(64 << 20), ..killed }).problem;
    assert!(problem.ends_with("its limit is 64MiB"), "{problem}");

    let ready = service("web", ServiceState::Ready);
    assert_eq!(cause(ServiceFacts { loopback_only_port: Some(80), ..ready }).rule, "loopback-only");

    let taken =
        failed("server", ExitCause::Code(1), &["OSError: [Errno 98] Address already in use"]);
    let remedy =
        cause(ServiceFacts { clashing_variable: Some("SERVER_PORT".into()), ..taken }).remedy;
    assert!(remedy.contains("env.SERVER_PORT"), "{remedy}");
}
