//! Applies a route's rate limits, and reports them as draft-ietf-httpapi-ratelimit-headers defines.

use std::hash::{BuildHasher, RandomState};
use std::io::{Cursor, Write};
use std::net::IpAddr;
use std::sync::Arc;

use http::header::{HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use parking_lot::Mutex;
use synod_policy::{RateDecision, RateLimiter, client_network};
use synod_routing::{Rejection, RejectionKind};
use synod_spec::{RateKey, RateLimit};
use tokio::time::Instant;

const RATE_LIMIT: HeaderName = HeaderName::from_static("ratelimit");
const RATE_LIMIT_POLICY: HeaderName = HeaderName::from_static("ratelimit-policy");

pub(crate) struct RateLimits {
    /// With their quoted names in the headers.
    limits: Vec<(String, Arc<SharedLimiter>)>,
    policy_header: HeaderValue,
}

/// The properties of a request that limits are keyed by.
pub(crate) struct RateClient<'a> {
    pub(crate) address: IpAddr,
    pub(crate) consumer: Option<&'a HeaderValue>,
    pub(crate) headers: &'a HeaderMap,
}

/// The index and the decision of the limit that a request is closest to exceeding.
#[derive(Default)]
pub(crate) struct RateHeaders(Option<(usize, RateDecision)>);

impl RateLimits {
    pub(super) fn new(rates: &[RateLimit], previous: Option<&Self>) -> http::Result<Self> {
        let (mut limits, mut policies) = (Vec::new(), Vec::new());
        // Equal limits would share one limiter, and count each request twice.
        for (index, rate) in rates.iter().enumerate().filter(|(at, it)| !rates[..*at].contains(it))
        {
            let name = match rates.len() {
                1 => "\"default\"".to_owned(),
                _ => format!("\"rate-{}\"", index + 1),
            };
            policies.push(format!("{name};q={};w={}", rate.limit, rate.period.as_secs()));
            let mut known = previous.iter().flat_map(|previous| &previous.limits);
            let limiter = match known.find(|(_, limiter)| limiter.spec == *rate) {
                Some((_, limiter)) => limiter.clone(),
                None => Arc::new(SharedLimiter::new(rate)),
            };
            limits.push((name, limiter));
        }
        Ok(Self { limits, policy_header: policies.join(", ").parse()? })
    }

    /// Counts a request against all limits whose key `is_selected`, or against none if one refuses.
    pub(crate) fn acquire(
        &self,
        is_selected: impl Fn(&RateKey) -> bool,
        client: &RateClient<'_>,
        headers: &mut RateHeaders,
    ) -> Result<(), Rejection> {
        let limits = self.limits.iter().map(|(_, limit)| limit).enumerate();
        let selected = limits.filter(|(_, limit)| is_selected(&limit.spec.by));
        for (index, limit) in selected.clone() {
            let key = limit.key(client);
            let decision = limit.limiter.lock().acquire(key, limit.epoch.elapsed());
            if headers.0.is_none_or(|(_, closest)| decision.remaining <= closest.remaining) {
                headers.0 = Some((index, decision));
            }
            if !decision.is_allowed {
                for (_, earlier) in selected.take_while(|(at, _)| *at < index) {
                    earlier.limiter.lock().refund(earlier.key(client));
                }
                return Err(RejectionKind::Rate.because("the route's rate limit is exceeded"));
            }
        }
        Ok(())
    }

    pub(crate) fn apply(&self, headers: &RateHeaders, response: &mut HeaderMap) {
        let Some((index, RateDecision { is_allowed, remaining, reset_secs })) = headers.0 else {
            return;
        };
        let mut text = Cursor::new([0; 80]);
        if write!(text, "{};r={remaining};t={reset_secs}", self.limits[index].0).is_ok()
            && let Ok(value) = HeaderValue::from_bytes(&text.get_ref()[..text.position() as usize])
        {
            response.append(RATE_LIMIT, value);
        }
        response.append(RATE_LIMIT_POLICY, self.policy_header.clone());
        if !is_allowed {
            response.insert(RETRY_AFTER, reset_secs.into());
        }
    }
}

struct SharedLimiter {
    spec: RateLimit,
    epoch: Instant,
    hasher: RandomState,
    limiter: Mutex<RateLimiter>,
}

impl SharedLimiter {
    fn new(spec: &RateLimit) -> Self {
        let limiter = Mutex::new(RateLimiter::new(spec));
        Self { spec: spec.clone(), epoch: Instant::now(), hasher: RandomState::new(), limiter }
    }

    /// A request without the consumer or the header is limited by its address.
    fn key(&self, client: &RateClient<'_>) -> u64 {
        let value = match &self.spec.by {
            RateKey::Address => None,
            RateKey::Consumer => client.consumer,
            RateKey::Header(name) => client.headers.get(name),
            RateKey::Route => return 0,
        };
        self.hasher.hash_one(value.map(HeaderValue::as_bytes).ok_or(client_network(client.address)))
    }
}
