//! The traces have the shapes that the SDKs of Python and Node.js and the gateway give them.

use synod_placement::ServiceState;

use super::*;
use crate::walk::tests::{needing, of, service};
use crate::{Answer, Cause, Crash, Facts, Failing, Service, causes, of_answer, of_trace};

const STOCK: &str = "127.0.0.1:24957";
const DB: &str = "127.0.0.1:24959";
const TYPE_ERROR: &str = "TypeError: Cannot read properties of undefined (reading 'name')";
const DB_GONE: &str = "OperationalError: connection to server at \"127.0.0.1\", port 24959 failed: server closed the \
                       connection unexpectedly";

/// The id is the way to it: `a.b` is a part of `a`. Times are in milliseconds.
fn span(id: &str, service: &str, name: &str, [from, to]: [u64; 2]) -> Span {
    Span {
        id: id.into(),
        parent: id.rsplit_once('.').map(|(parent, _)| parent.into()),
        app: "shop".into(),
        service: service.into(),
        name: name.into(),
        start_us: from * 1000,
        duration_us: (to - from) * 1000,
        ..Span::default()
    }
}

impl Span {
    fn answers(self, status: u16) -> Self {
        Self { role: Role::Answers, status: Some(status), is_error: status >= 500, ..self }
    }

    fn calls(self, address: &str, subject: &str) -> Self {
        Self {
            role: Role::Calls,
            address: Some(address.into()),
            subject: Some(subject.into()),
            ..self
        }
    }

    fn gets(self, path: &str, status: u16) -> Self {
        let call = self.calls(STOCK, &format!("http://{STOCK}{path}"));
        Self { status: Some(status), is_error: status >= 400, ..call }
    }

    fn throws(self, text: &str) -> Self {
        let (kind, message) = text.split_once(": ").expect("a type and a message");
        let thrown = Thrown { kind: kind.into(), message: message.into(), stack: String::new() };
        Self { is_error: true, thrown: Some(thrown), ..self }
    }
}

fn line(service: &str, at_ms: u64, text: &str) -> Line {
    let (app, is_named) = ("shop".into(), text.contains("trace=7f"));
    Line {
        app,
        service: service.into(),
        at_us: at_ms * 1000,
        text: text.into(),
        is_error: false,
        is_named,
    }
}

fn trace(spans: impl Into<Vec<Span>>) -> Trace {
    Trace { id: "7f".into(), spans: spans.into(), lines: Vec::new() }
}

/// `web`, `stock` and `db`, all ready.
fn shop() -> Facts {
    let at = |name, address: &str| Service {
        addresses: vec![address.into()],
        ..service(name, ServiceState::Ready)
    };
    of(vec![at("web", "127.0.0.1:24000"), needing(at("stock", STOCK), "db"), at("db", DB)])
}

fn db_stopped(from_ms: u64) -> Facts {
    let mut facts = shop();
    facts.services[2].summary.state = ServiceState::Stopped;
    facts.services[2].stops.push(from_ms..u64::MAX);
    facts
}

/// `web` fails because `stock` has answered so.
fn via(stock: impl IntoIterator<Item = Span>) -> Trace {
    let error = format!("HTTPError: 500 Server Error for url: http://{STOCK}/x");
    let web = [
        span("a", "web", "GET /via", [0, 30]).answers(500).throws(&error),
        span("a.b", "web", "GET", [2, 28]).gets("/x", 500),
    ];
    trace(web.into_iter().chain(stock).collect::<Vec<_>>())
}

fn stock_fails() -> Span {
    span("a.b.c", "stock", "GET /x", [3, 27]).answers(500)
}

#[track_caller]
fn check(trace: &Trace, facts: &Facts, rule: &str, wrong: &str) -> Cause {
    let cause = of_trace(trace, facts).expect("there are spans");
    assert_eq!((cause.rule, cause.wrong.as_str()), (rule, wrong), "{cause:#?}");
    cause
}

#[track_caller]
fn expect_told(cause: &Cause, words: &str) {
    assert!(cause.why.iter().any(|why| why.text.contains(words)), "{words}: {cause:#?}");
}

#[test]
fn an_error_that_was_handled_is_not_the_cause() {
    let top = || span("a", "web", "GET /", [0, 1526]);
    let zero = || top().answers(500).throws("ZeroDivisionError: division by zero");
    let call = |status| span("a.b", "web", "GET", [4, 10]).gets("/nothere", status);
    let query = || span("a.c", "web", "select", [21, 1525]).calls(DB, "select pg_sleep(1.5)");
    let divided = "7f failed in shop/web: ZeroDivisionError: division by zero";
    let cause = check(&trace([zero(), call(404)]), &shop(), "failed", divided);
    expect_told(&cause, "/nothere got 404 (that is shop/stock)");
    check(&trace([zero(), call(503), query()]), &shop(), "failed", divided);
    let slow = "7f got 200 and took 1526 ms, most of it in shop/web: select pg_sleep(1.5)";
    let cause =
        check(&trace([top().answers(200), call(404), query()]), &shop(), "slow-query", slow);
    expect_told(&cause, "/nothere got 404");
    let raised = top().answers(500).throws("HTTPError: 404 Client Error");
    let lost =
        format!("7f failed in shop/web: GET http://{STOCK}/nothere got 404 (that is shop/stock)");
    check(&trace([raised, call(404)]), &shop(), "failed", &lost);
}

#[test]
fn the_exception_is_found_below_spans_that_did_not_fail() {
    let wrong = format!("7f failed in shop/stock: {TYPE_ERROR}");
    for is_error in [true, false] {
        let mut handler = span("a.b.c.d.e", "stock", "request handler", [5, 6]).throws(TYPE_ERROR);
        handler.is_error = is_error;
        handler.thrown.as_mut().expect("it throws").stack =
            "TypeError\n    at get (/srv/node_modules/x.js:1:1)\n    at /srv/s.js:7:51\n    at /srv/t.js:1:1".into();
        let trace = via([stock_fails(), span("a.b.c.d", "stock", "middleware", [4, 7]), handler]);
        let cause = check(&trace, &shop(), "failed", &wrong);
        expect_told(&cause, "thrown at /srv/s.js:7:51");
        assert_eq!(cause.why.iter().filter(|why| why.command.is_some()).count(), 1, "{cause:#?}");
    }
}

#[test]
fn without_an_exception_what_was_printed_tells() {
    let mut trace = via([stock_fails()]);
    let cause = check(&trace, &shop(), "failed", "7f failed in shop/stock: GET /x answered 500");
    assert!(cause.remedy.starts_with("nothing tells why"), "{cause:#?}");
    trace.lines = vec![
        line("stock", 1, "KeyError: 'before'"),
        line("stock", 20, "IndexError: list index out of range"),
        line("stock", 90, "KeyError: 'after'"),
    ];
    check(
        &trace,
        &shop(),
        "failed",
        "7f failed in shop/stock: IndexError: list index out of range",
    );
    trace.lines.insert(1, line("stock", 19, "ERROR cannot price trace=7f"));
    let cause =
        check(&trace, &shop(), "failed", "7f failed in shop/stock: ERROR cannot price trace=7f");
    expect_told(&cause, "meanwhile stock printed: IndexError");
}

#[test]
fn an_answer_that_broke_off_leads_to_the_exit() {
    let broke = Span { role: Role::StandsIn, message: "it broke off".into(), ..stock_fails() };
    let (mut trace, mut facts) = (via([broke]), shop());
    trace.lines = vec![line("stock", 25, "SyntaxError: no JSON")];
    let crash = |at_ms| vec![Crash { at_ms, text: "stock/0 exited with code 1".into() }];
    facts.services[1].crashes = crash(60_000);
    check(&trace, &facts, "failed", "7f failed in shop/stock: it broke off");
    facts.services[1].crashes = crash(40);
    check(
        &trace,
        &facts,
        "crashed",
        "7f failed in shop/stock: stock/0 exited with code 1: SyntaxError: no JSON",
    );
}

#[test]
fn who_does_not_answer_in_time_is_to_blame() {
    let timeout = "ReadTimeout: Read timed out.";
    let trace = trace([
        span("a", "web", "GET /via", [0, 2010]).answers(500).throws(timeout),
        span("a.b", "web", "GET", [2, 2002]).calls(STOCK, "http://stock/hang").throws(timeout),
        span("a.b.c", "stock", "GET /hang", [3, 9000]).answers(500).throws(TYPE_ERROR),
    ]);
    let wrong = "7f failed in shop/stock: it did not answer GET http://stock/hang within 2000 ms";
    check(&trace, &shop(), "no-answer", wrong);
}

#[test]
fn a_span_whose_parent_is_missing_is_a_part_of_what_went_on() {
    let spans =
        [span("x.a", "web", "GET /via", [0, 30]).answers(500), stock_fails().throws(TYPE_ERROR)];
    check(&trace(spans), &shop(), "failed", &format!("7f failed in shop/stock: {TYPE_ERROR}"));
}

#[test]
fn spans_in_a_circle_or_at_the_end_of_time_have_an_answer() {
    let one = |id, parent: &str| Span {
        parent: Some(parent.into()),
        start_us: u64::MAX,
        duration_us: u64::MAX,
        ..span(id, "web", "x", [0, 0])
    };
    for status in [200, 500] {
        let spans = [one("a", "b"), one("b", "a"), one("c", "c")].map(|span| span.answers(status));
        assert!(of_trace(&trace(spans), &shop()).is_some());
    }
    assert_eq!(of_trace(&trace(Vec::new()), &shop()), None);
}

#[test]
fn the_time_is_in_one_span_or_in_many_of_a_kind() {
    let top = || span("a", "web", "GET /n1", [0, 1900]).answers(200);
    let many = |call: &dyn Fn(u64, [u64; 2]) -> Vec<Span>| {
        let calls = (0..60).flat_map(|n| call(n, [n * 30, n * 30 + 28]));
        trace([top()].into_iter().chain(calls).collect::<Vec<_>>())
    };
    let items = many(&|n, time| {
        let call = span(&format!("a.{n}"), "web", "GET", time).gets(&format!("/item/{n}"), 200);
        vec![call, span(&format!("a.{n}.c"), "stock", "GET /item/:id", time).answers(200)]
    });
    let took = "7f took 1900 ms, most of it in shop/web:";
    let cause =
        check(&items, &shop(), "repeated-calls", &format!("{took} 60 × stock GET /item/:id"));
    expect_told(&cause, "took 1680 ms together");
    let rows = many(&|n, time| {
        let query = format!("select * from t where id = {n} and name = 'n {n}'");
        vec![span(&format!("a.{n}"), "web", "select", time).calls(DB, &query)]
    });
    check(
        &rows,
        &shop(),
        "repeated-calls",
        &format!("{took} 60 × select * from t where id = ? and name = ?"),
    );
    // Side by side they take as long as the longest.
    let beside = many(&|n, _| vec![span(&format!("a.{n}"), "web", "wait", [0, 100])]);
    let cause = check(&beside, &shop(), "slow-span", &format!("{took} GET /n1"));
    expect_told(&cause, "took 1800 ms by itself");
    let parts =
        [top(), span("a.b", "web", "one", [0, 700]), span("a.c", "web", "two", [700, 1300])];
    check(
        &trace(parts),
        &shop(),
        "slow-span",
        "7f took 1900 ms, the largest part in shop/web: one",
    );
}

#[test]
fn an_address_in_a_trace_leads_to_its_service_as_it_stood_then() {
    let trace = trace([span("a", "web", "GET /order", [0, 30]).answers(500).throws(DB_GONE)]);
    let cause = check(
        &trace,
        &db_stopped(0),
        "stopped",
        "7f failed in shop/web, because shop/db is stopped",
    );
    assert_eq!(cause.remedy, "`synod up` starts it");
    let ends = format!(
        "7f failed in shop/web: {DB}, which it calls, ends the connection (that is shop/db)"
    );
    check(&trace, &db_stopped(60_000), "nobody-listens", &ends);
    let mut again = shop();
    again.services[2].stops.push(0..60_000);
    check(&trace, &again, "stopped", "7f failed in shop/web: shop/db was stopped then");
}

#[test]
fn an_address_in_what_was_printed_for_a_url_leads_to_its_service() {
    let mut answer = Answer {
        url: "URL".into(),
        status: 500,
        service: Some("shop/web".into()),
        printed: vec![DB_GONE.into()],
        ..Answer::default()
    };
    let wrong = |answer: &Answer, facts| of_answer(answer, &facts).remove(0).wrong;
    assert_eq!(wrong(&answer, db_stopped(0)), "URL gets 500: shop/db is stopped");
    answer.printed = vec![format!("HTTPError: 500 for url: http://{STOCK}/x")];
    assert!(wrong(&answer, shop()).ends_with("/x (that is shop/stock)"));
    answer.others = vec![("stock".into(), TYPE_ERROR.into())];
    assert_eq!(
        wrong(&answer, shop()),
        format!("URL gets 500: it failed in shop/stock: {TYPE_ERROR}")
    );
}

#[test]
fn a_service_that_fails_requests_is_not_well() {
    let mut facts = shop();
    let failing = Failing { counts: Some((8, 9)), trace: via([stock_fails().throws(TYPE_ERROR)]) };
    facts.services[0].failing = Some(failing.clone());
    facts.services[1].failing = Some(failing);
    facts.services[2].lately = vec!["ERROR:  relation \"ordrs\" does not exist".into()];
    let stock = format!("shop/stock runs, and has trouble: {TYPE_ERROR}");
    let web = causes(&facts, Some(("shop", "web"))).remove(0);
    assert_eq!(web.wrong, format!("shop/web runs, and has trouble, because {stock}"));
    expect_told(&web, "web has failed 8 of 9 requests");
    let all = causes(&facts, None);
    assert_eq!((all.len(), &all[0].wrong, all[1].rule), (2, &stock, "table-missing"), "{all:#?}");
    let handled = [
        span("a", "web", "GET /", [0, 9]).answers(200),
        span("a.b", "web", "GET", [1, 2]).gets("/", 404),
    ];
    assert!(!trace(handled).has_failed_in("shop", "web"));
}

#[test]
fn a_service_that_has_just_crashed_is_not_well_until_it_is_changed() {
    let mut facts = shop();
    facts.services[1].crashes =
        vec![Crash { at_ms: 50, text: "stock/0 exited with code 1".into() }];
    facts.services[1].failed = vec!["SyntaxError: no JSON".into(), "Node.js v20".into()];
    let wrong =
        "shop/stock runs, and has trouble: stock/0 exited with code 1: SyntaxError: no JSON";
    assert_eq!(causes(&facts, None)[0].wrong, wrong);
    facts.services[1].lately_ms = 51;
    assert_eq!(causes(&facts, None), []);
}

#[test]
fn a_service_that_has_lost_what_it_needs_is_not_well() {
    let mut facts = db_stopped(0);
    assert_eq!(causes(&facts, None), []);
    facts.services[1].lately = vec!["redis trouble: Error: read ECONNRESET".into()];
    let stock = causes(&facts, Some(("shop", "stock"))).remove(0);
    assert_eq!(stock.wrong, "shop/stock runs, and has trouble, because shop/db is stopped");
}

#[test]
fn a_service_that_answers_slowly_is_told_with_whom_it_waits_for() {
    let slow = trace([
        span("a", "web", "GET /", [0, 5000]).answers(200),
        span("a.b", "stock", "GET /x", [10, 4990]).answers(200),
    ]);
    assert!(slow.is_slow_in("shop", "web") && !via([]).is_slow_in("shop", "web"));
    let mut facts = shop();
    facts.services[0].slow = Some(slow);
    let wrong = "shop/web has answered slowly: 7f took 5000 ms, most of it in shop/stock: GET /x";
    assert_eq!(causes(&facts, Some(("shop", "web")))[0].wrong, wrong);
}
