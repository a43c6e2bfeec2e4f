//! One call through the intermediary: sent on, or done to what it meets.

use std::error::Error;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONNECTION, EXPECT, HOST, HeaderValue, LOCATION, TRANSFER_ENCODING, UPGRADE};
use http::request::Parts;
use http::{HeaderMap, Request, Response, StatusCode};
use http_body::Body;
use http_body_util::{BodyExt, Either, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use synod_http_client::{ClientBody, HttpConnection, read_body};
use synod_task::TaskKind;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use xxhash_rust::xxh3::xxh3_64;

use crate::call::excerpt;
use crate::effect::Said;
use crate::{Answer, Call, Caller, Edge, Fault, Intermediary, Upstream, Victim, trace};

const UPSTREAM: TaskKind = TaskKind::transient("rehearsal-upstream");
const TUNNEL: TaskKind = TaskKind::transient("rehearsal-tunnel");

/// Longer bodies are passed on as they come, and meet nothing.
const BODY_LEN_MAX: u64 = 1 << 20;

/// How late a call is that is delayed: less than what callers usually wait for.
const DELAY: Duration = Duration::from_millis(700);

/// How long the answer may take that nobody gets.
const UNSEEN_MAX: Duration = Duration::from_secs(30);

/// How long the load waits for a service of which no instance is ready, and how often that is looked for.
const AWAY_MAX: Duration = Duration::from_secs(15);
const LOOK: Duration = Duration::from_millis(50);

/// By this header the gateway tells an answer of its own.
const CAUSE: &str = "x-synod-cause";

type Content = Either<Full<Bytes>, Incoming>;

/// The connection ends before an answer.
#[derive(Debug)]
pub(crate) struct Unanswered;

impl fmt::Display for Unanswered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the call got no answer")
    }
}

impl Error for Unanswered {}

/// A call of an edge.
pub(crate) struct Exchange<'a> {
    intermediary: &'a Intermediary,
    edge: &'a Edge,
}

/// A call whose body is known, to be sent as often as it takes.
struct Known {
    head: Parts,
    body: Bytes,
    upstream: Upstream,
    number: usize,
    /// What it shares with calls that ask for the same, if it says that it does.
    identity: Option<u64>,
}

/// An answer that was read to its end.
struct Whole {
    head: http::response::Parts,
    body: Bytes,
}

impl<'a> Exchange<'a> {
    pub(crate) fn new(intermediary: &'a Intermediary, edge: &'a Edge) -> Self {
        Self { intermediary, edge }
    }

    pub(crate) async fn answer(
        self,
        request: Request<Incoming>,
    ) -> Result<Response<Content>, Unanswered> {
        let mut request = request;
        if request.headers().get(UPGRADE).is_some_and(|to| to == "h2c") {
            // Only an offer, which some clients make with each call.
            request.headers_mut().remove(UPGRADE);
        }
        let upstream = self.intermediary.upstream(&self.edge.target).await.ok_or(Unanswered)?;
        let is_short = request.body().size_hint().exact().is_some_and(|len| len <= BODY_LEN_MAX);
        if request.headers().contains_key(UPGRADE) || !is_short {
            return self.tunnel(&upstream, request).await;
        }
        let (mut head, body) = request.into_parts();
        let body = body.collect().await.map_err(|_| Unanswered)?.to_bytes();
        let Some((number, identity, fault)) = self.meet(&mut head, &body) else {
            let answer =
                self.send(&upstream, Request::from_parts(head, ClientBody::Full(body))).await?;
            return Ok(answer.map(Either::Right));
        };
        self.suffer(fault, &Known { head, body, upstream, number, identity }).await
    }

    /// By which number the call is known, what it shares with those that ask for the same, and what it meets.
    fn meet(&self, head: &mut Parts, body: &Bytes) -> Option<(usize, Option<u64>, Option<Fault>)> {
        // An event that comes again has the id that it had.
        let key = head.headers.get("idempotency-key").or_else(|| head.headers.get("ce-id"));
        let key = key.map(|key| String::from_utf8_lossy(key.as_bytes()));
        let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
        let Edge { from, to, .. } = self.edge;
        let mut identity = format!("{from}\n{to} {} {path}\n", head.method).into_bytes();
        identity.extend(key.as_ref().map_or(&body[..], |key| key.as_bytes()));
        let identity = xxh3_64(&identity);
        let request = crate::Request {
            caller: self.edge.caller,
            from: &self.edge.from,
            to: &self.edge.to,
            method: &head.method,
            identity,
            has_key: key.is_some(),
        };
        let call = Call {
            from: self.edge.from.clone(),
            to: self.edge.to.clone(),
            nth: 0,
            method: head.method.to_string(),
            path: path.to_owned(),
            key: key.as_deref().map(str::to_owned),
            body: excerpt(body),
            fault: None,
            answers: Vec::new(),
            trace: trace::given(&head.headers),
            difference: None,
        };
        let has_trace = call.trace.is_some();
        let is_one = key.is_some() && !head.method.is_safe();
        let (number, nth, fault) = self.intermediary.meet(&request, call)?;
        if !has_trace {
            let begun = trace::begin(&mut head.headers, [from, to], nth);
            self.intermediary.traced(number, begun);
        }
        Some((number, is_one.then_some(identity), fault))
    }

    async fn suffer(
        &self,
        fault: Option<Fault>,
        call: &Known,
    ) -> Result<Response<Content>, Unanswered> {
        match fault {
            None => return self.pass(call).await,
            Some(Fault::Cut) => return Err(Unanswered),
            Some(Fault::Delay) => {
                sleep(DELAY).await;
                return self.pass(call).await;
            }
            Some(Fault::KillDaemon) => return self.pass_after(Victim::Daemon, call).await,
            Some(Fault::KillDataPlane) => return self.pass_after(Victim::DataPlane, call).await,
            Some(Fault::KillMember) => return self.pass_after(Victim::Member, call).await,
            Some(Fault::KillCalled | Fault::KillCaller | Fault::LoseAnswer | Fault::SendTwice) => {}
        }
        let first = self.whole(call).await;
        let kill =
            async |name: &String| self.intermediary.kill(Victim::Instance(name.clone())).await;
        match fault {
            Some(Fault::SendTwice) => {
                let first = first?;
                // What it says is compared.
                let _ = self.whole(call).await;
                return Ok(first.into());
            }
            Some(Fault::KillCalled) => kill(&self.edge.to).await,
            Some(Fault::KillCaller) => kill(&self.edge.from).await,
            _ => {}
        }
        // Who puts the app under load is not part of it, and is not to suffer.
        if self.edge.caller == Caller::Load { first.map(Into::into) } else { Err(Unanswered) }
    }

    async fn pass_after(
        &self,
        victim: Victim,
        call: &Known,
    ) -> Result<Response<Content>, Unanswered> {
        self.intermediary.kill(victim).await;
        self.pass(call).await
    }

    /// Sends the call and passes the answer on as it comes.
    async fn pass(&self, call: &Known) -> Result<Response<Content>, Unanswered> {
        let answer = self.patiently(call).await?;
        if answer.body().size_hint().exact().is_none_or(|len| len > BODY_LEN_MAX) {
            let status = answer.status().as_u16();
            self.intermediary.answered(call.number, Answer { status, body: "…".to_owned() });
            return Ok(answer.map(Either::Right));
        }
        self.read(call, answer).await.map(Into::into)
    }

    /// Sends the call and reads its answer to the end.
    async fn whole(&self, call: &Known) -> Result<Whole, Unanswered> {
        let whole = async { self.read(call, self.patiently(call).await?).await };
        timeout(UNSEEN_MAX, whole).await.map_err(|_| Unanswered)?
    }

    async fn read(&self, call: &Known, answer: Response<Incoming>) -> Result<Whole, Unanswered> {
        let (mut head, body) = answer.into_parts();
        let limit = usize::try_from(BODY_LEN_MAX).expect("a megabyte has an address");
        let body = read_body(body, limit).await.map_err(|_| Unanswered)?;
        let answer = Answer { status: head.status.as_u16(), body: excerpt(&body) };
        self.intermediary.answered(call.number, answer);
        if let Some(identity) = call.identity {
            let location = head.headers.get(LOCATION);
            let location = location.map(|to| String::from_utf8_lossy(to.as_bytes()).into_owned());
            let is_final =
                self.edge.caller == Caller::Synod && !call.head.headers.contains_key("ce-id");
            let said = Said { status: head.status, location, body: body.clone(), is_final };
            self.intermediary.compare(call.number, identity, said);
        }
        // It has one length now, however it came.
        head.headers.remove(TRANSFER_ENCODING);
        Ok(Whole { head, body })
    }

    /// Sends the call. The load waits for a service that was killed and is not back, as a person would, and so do
    /// events.
    async fn patiently(&self, call: &Known) -> Result<Response<Incoming>, Unanswered> {
        let give_up = Instant::now() + AWAY_MAX;
        loop {
            let request =
                Request::from_parts(call.head.clone(), ClientBody::Full(call.body.clone()));
            let answer = self.send(&call.upstream, request).await?;
            let is_away = answer.status() == StatusCode::SERVICE_UNAVAILABLE
                && answer.headers().contains_key(CAUSE);
            if !is_away || self.edge.caller == Caller::Service || Instant::now() > give_up {
                return Ok(answer);
            }
            sleep(LOOK).await;
        }
    }

    /// Passes on a call that can't be sent twice, with what follows an upgrade.
    async fn tunnel(
        &self,
        upstream: &Upstream,
        mut request: Request<Incoming>,
    ) -> Result<Response<Content>, Unanswered> {
        let caller = hyper::upgrade::on(&mut request);
        let mut answer = self.send(upstream, request.map(ClientBody::Forwarded)).await?;
        if answer.status() == StatusCode::SWITCHING_PROTOCOLS {
            let called = hyper::upgrade::on(&mut answer);
            self.intermediary.tasks().spawn(TUNNEL, async move {
                let (Ok(caller), Ok(called)) = tokio::join!(caller, called) else { return };
                let (mut caller, mut called) = (TokioIo::new(caller), TokioIo::new(called));
                // Either side may end it in any way.
                let _ = tokio::io::copy_bidirectional(&mut caller, &mut called).await;
            });
        }
        Ok(answer.map(Either::Right))
    }

    async fn send(
        &self,
        upstream: &Upstream,
        mut request: Request<ClientBody>,
    ) -> Result<Response<Incoming>, Unanswered> {
        let host = upstream.host.clone().unwrap_or_else(|| upstream.address.to_string());
        let host = HeaderValue::try_from(host).map_err(|_| Unanswered)?;
        strip(request.headers_mut());
        request.headers_mut().insert(HOST, host);
        let stream = TcpStream::connect(upstream.address).await.map_err(|_| Unanswered)?;
        let _ = stream.set_nodelay(true);
        let connection =
            HttpConnection::open(Box::new(stream), self.intermediary.tasks(), UPSTREAM);
        let mut connection = connection.await.map_err(|_| Unanswered)?;
        let mut answer = connection.send(request).await.map_err(|_| Unanswered)?;
        strip(answer.headers_mut());
        Ok(answer)
    }
}

/// Takes out what is about the connection, unless that becomes another one.
fn strip(headers: &mut HeaderMap) {
    headers.remove(EXPECT);
    if !headers.contains_key(UPGRADE) {
        headers.remove(CONNECTION);
    }
}

impl From<Whole> for Response<Content> {
    fn from(whole: Whole) -> Self {
        Response::from_parts(whole.head, Either::Left(Full::new(whole.body)))
    }
}
