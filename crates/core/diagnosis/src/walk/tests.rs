use synod_placement::{Desired, Instance, InstanceStatus, JobSummary, Phase, ServiceState};
use synod_spec::{Kind, Need, NeedCondition};

use super::*;
use crate::{Answer, Change, Disk, causes, of_answer};

pub(crate) fn service(name: &str, state: ServiceState) -> Service {
    let summary = JobSummary {
        app: "shop".into(),
        service: name.into(),
        kind: Kind::Service,
        state,
        wanted: 1,
        running: 0,
        ready: u32::from(state == ServiceState::Ready),
        reason: None,
    };
    Service {
        summary,
        is_known: true,
        needs: Vec::new(),
        calls: Vec::new(),
        failing_since_ms: None,
        instances: Vec::new(),
        addresses: Vec::new(),
        other_ports: Vec::new(),
        failed: Vec::new(),
        lately: Vec::new(),
        port_holder: None,
        lately_ms: 0,
        crashes: Vec::new(),
        stops: Vec::new(),
        failing: None,
        slow: None,
    }
}

/// One whose last run ended so.
fn failed(name: &str, cause: ExitCause, printed: &[&str]) -> Service {
    let exit = Exit { cause, failure: true, at_ms: 100, unseen: false };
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
        rests: false,
        waits: Vec::new(),
        failures: 3,
        restarts: 3,
        not_before_ms: 0,
        created_ms: 0,
        previous: Some(exit),
    };
    Service {
        instances: vec![(instance, None)],
        failed: printed.iter().map(|line| (*line).to_owned()).collect(),
        ..service(name, ServiceState::Failed)
    }
}

pub(crate) fn needing(mut service: Service, other: &str) -> Service {
    service.needs.push(Need { service: other.into(), condition: NeedCondition::Ready });
    service
}

pub(crate) fn of(services: Vec<Service>) -> Facts {
    Facts { services, ..Facts::default() }
}

const REFUSED: &str = "FATAL:  password authentication failed for user \"shop\"";

#[test]
fn what_waits_leads_to_what_fails() {
    let facts = of(vec![
        needing(service("web", ServiceState::Pending), "api"),
        needing(service("api", ServiceState::Pending), "db"),
        failed("db", ExitCause::Code(1), &["Error: No such file or directory: 'pg.conf'"]),
        service("mail", ServiceState::Ready),
    ]);
    let all = causes(&facts, None);
    assert_eq!(all.len(), 1, "{all:#?}");
    assert_eq!(all[0].wrong, "shop/db fails: the file pg.conf is missing");
    assert!(
        all[0].why.iter().any(|why| why.text == "because of it shop/api, shop/web can't go on"),
        "{all:#?}"
    );
    let web = &causes(&facts, Some(("shop", "web")))[0];
    assert_eq!(
        web.wrong,
        "shop/web is not started, because shop/db fails: the file pg.conf is missing"
    );
    assert_eq!(web.why[0].text, "web waits: api is not ready (0 of 1)");
    assert_eq!(web.why[1].text, "api waits: db is not ready (0 of 1)");
    assert_eq!(causes(&facts, Some(("shop", "mail"))), []);
}

#[test]
fn a_refused_connection_leads_to_the_service_whose_address_it_is() {
    let line = "Error: connect ECONNREFUSED 127.0.0.1:20001";
    let mut cache = service("cache", ServiceState::Stopped);
    cache.addresses = vec!["127.0.0.1:20001".into()];
    let facts = of(vec![failed("api", ExitCause::Code(1), &[line]), cache.clone()]);
    let api = &causes(&facts, Some(("shop", "api")))[0];
    assert_eq!(api.wrong, "shop/api fails, because shop/cache is stopped");
    assert_eq!((api.rule, &*api.remedy), ("stopped", "`synod up` starts it"));
    // A service that was stopped is no trouble by itself.
    assert_eq!(causes(&of(vec![cache.clone()]), None), []);
    cache.addresses = vec!["127.0.0.1:2000".into()];
    let facts = of(vec![failed("api", ExitCause::Code(1), &[line]), cache]);
    assert_eq!(causes(&facts, None)[0].rule, "nobody-listens");
}

#[test]
fn who_does_not_say_whom_it_called_is_asked_by_its_manifest() {
    let mut api = failed("api", ExitCause::Code(1), &["Error: Server closed the connection"]);
    let others =
        || [service("queue", ServiceState::Failed), service("cache", ServiceState::Stopped)];
    let rule = |api: &Service| {
        let facts = of([&[api.clone()][..], &others()].concat());
        causes(&facts, Some(("shop", "api"))).remove(0).wrong
    };
    assert_eq!(rule(&api), "shop/api fails: the Redis that it calls ends the connection");
    api.calls = vec!["cache".into()];
    assert_eq!(rule(&api), "shop/api fails, because shop/cache is stopped");
}

#[test]
fn how_it_ended_stands_beside_what_it_printed_and_the_change_before_it() {
    let mut facts = of(vec![failed("api", ExitCause::Code(1), &["hello", REFUSED])]);
    let change = |at_ms, app: &str, text: &str| Change {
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
    let api = causes(&facts, None).remove(0);
    assert_eq!(api.wrong, "shop/api fails: PostgreSQL refuses the password of the user shop");
    let why: Vec<_> = api.why.iter().map(|why| (why.text.as_str(), why.at_ms)).collect();
    let printed = format!("api printed: {REFUSED}");
    let change = "the change before it: deployed: env changed";
    let expect = [
        (printed.as_str(), None),
        ("exited with code 1, 3 times in a row", Some(100)),
        (change, Some(50)),
    ];
    assert_eq!(why, expect);
    // What came when it failed already is not to blame.
    facts.services[0].failing_since_ms = Some(40);
    assert!(!causes(&facts, None)[0].why.iter().any(|why| why.text.contains("change before")));
}

#[test]
fn what_only_tells_of_a_trouble_stands_behind_what_has_it() {
    let mut db = service("db", ServiceState::Ready);
    db.lately = vec![REFUSED.into()];
    let all = causes(&of(vec![db, failed("api", ExitCause::Code(1), &[REFUSED])]), None);
    assert_eq!(all.len(), 1, "{all:#?}");
    assert!(all[0].wrong.starts_with("shop/api fails"), "{all:#?}");
    assert!(all[0].why.iter().any(|why| why.text == "the same is true of shop/db"), "{all:#?}");
}

#[test]
fn each_way_to_end_has_its_words() {
    let check = |cause, printed: &[&str], rule: &str, wrong: &str| {
        let all = causes(&of(vec![failed("api", cause, printed)]), None);
        assert_eq!((all[0].rule, &*all[0].wrong), (rule, wrong));
        assert!(!all[0].remedy.is_empty());
    };
    let reason = "port http (80) is taken by process 7; end what listens there";
    check(
        ExitCause::StartFailed(reason.into()),
        &[],
        "not-started",
        "shop/api fails: port http (80) is taken by process 7",
    );
    check(
        ExitCause::OutOfMemory,
        &["hello"],
        "out-of-memory",
        "shop/api fails: the system killed it for want of memory",
    );
    check(
        ExitCause::Signal(11),
        &[],
        "failed",
        "shop/api fails: it died of signal 11, and printed nothing",
    );
    check(ExitCause::Code(1), &["KeyError: 'A'"], "failed", "shop/api fails: KeyError: 'A'");
    let went_on = ["connect ECONNREFUSED 127.0.0.1:1, retrying", "connected", "KeyError: 'A'"];
    check(ExitCause::Code(1), &went_on, "failed", "shop/api fails: KeyError: 'A'");
}

#[test]
fn a_program_that_passes_over_its_port_is_told_from_one_that_is_slow() {
    let mut web = failed("web", ExitCause::Code(1), &[]);
    web.summary.state = ServiceState::Starting;
    web.instances[0].0.previous = None;
    web.instances[0].1 = Some(InstanceStatus {
        id: "web-0-7".into(),
        phase: Phase::Running,
        ready: false,
        standby: None,
        reason: Some("ready: a connection to port 4000 failed: nobody listens there".into()),
        pid: Some(7),
        ports: [("http".into(), 4000)].into(),
        started_ms: Some(1),
        ready_ms: None,
        as_applied: true,
        exit: None,
    });
    let wrong = |web: &Service| causes(&of(vec![web.clone()]), None).remove(0).wrong;
    let refused = "a connection to port 4000 failed: nobody listens there";
    assert_eq!(wrong(&web), format!("shop/web is not ready: {refused}"));
    web.other_ports = vec![3000];
    assert_eq!(wrong(&web), "shop/web is not ready: it listens on port 3000, which is not its own");
}

#[test]
fn a_new_version_that_fails_is_told_although_the_one_before_it_serves() {
    let mut web = failed("web", ExitCause::Code(1), &["KeyError: 'STRIPE_KEY'"]);
    web.summary.state = ServiceState::Updating;
    let all = causes(&of(vec![web.clone()]), None);
    assert_eq!(all[0].wrong, "shop/web fails in its new version: KeyError: 'STRIPE_KEY'");
    web.instances[0].0.failures = 0;
    assert_eq!(causes(&of(vec![web]), None), []);
}

#[test]
fn a_full_disk_is_told_before_anybody_complains() {
    let disk = |free| Disk {
        path: "/data".into(),
        free,
        size: 10 << 30,
        services: vec!["shop/db".into()],
    };
    let mut facts =
        of(vec![service("db", ServiceState::Ready), service("web", ServiceState::Ready)]);
    facts.disks = vec![disk(1 << 20)];
    assert_eq!(causes(&facts, None)[0].wrong, "the disk of shop/db is full");
    assert_eq!(causes(&facts, Some(("shop", "db"))).len(), 1);
    assert_eq!(causes(&facts, Some(("shop", "web"))), []);
    facts.disks = vec![disk(1 << 30)];
    assert_eq!(causes(&facts, None), []);
}

#[test]
fn an_answer_leads_to_the_service_behind_it() {
    let facts = of(vec![failed("api", ExitCause::Code(1), &[REFUSED])]);
    let url = "http://shop.localhost:8080/".to_owned();
    let answer = Answer {
        url: url.clone(),
        status: 503,
        cause: Some("no_endpoints".into()),
        detail: Some("no ready instance of shop/api".into()),
        service: Some("shop/api".into()),
        ..Answer::default()
    };
    let all = of_answer(&answer, &facts);
    let refused = "shop/api fails: PostgreSQL refuses the password of the user shop";
    assert_eq!(all[0].wrong, format!("{url} gets 503: {refused}"));

    let circle = Answer {
        status: 302,
        redirects: vec![format!("{url}login"), url.clone()],
        ..answer.clone()
    };
    assert_eq!(of_answer(&circle, &facts)[0].rule, "endless-redirect");
    let past = Answer { redirects: vec!["http://shop.localhost:4000/b".into()], ..circle };
    let told = &of_answer(&past, &facts)[0];
    assert_eq!(told.wrong, format!("{url} redirects to port 4000, past the gateway"));

    let own = Answer {
        status: 500,
        cause: None,
        printed: vec!["KeyError: 'x'".into()],
        ..answer.clone()
    };
    assert_eq!(of_answer(&own, &facts)[0].wrong, format!("{url} gets 500: KeyError: 'x'"));
    let lost =
        Answer { status: 404, cause: Some("no_route".into()), service: None, ..answer.clone() };
    assert_eq!(of_answer(&lost, &facts)[0].rule, "no-route");
    let well = Answer { status: 200, cause: None, ..answer };
    assert_eq!(of_answer(&well, &facts), []);
    let slow = of_answer(&Answer { took_ms: 5000, ..well }, &facts).remove(0);
    assert_eq!((slow.rule, slow.wrong), ("slow", format!("{url} gets 200 after 5000 ms")));
}
