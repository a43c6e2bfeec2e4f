//! Access control: rejects requests from web pages, and checks the bearer token if one is required.

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::HeaderMap;
use http::header::AUTHORIZATION;
use synod_serve::{OriginGuard, OriginGuardError};

use crate::problem::{Problem, ProblemKind};
use crate::token::AdminToken;

/// The checks that every request must pass.
#[derive(Clone, Debug, Default)]
pub struct AccessPolicy {
    /// Keeps out web pages.
    pub guard: OriginGuard,
    /// Keeps out other users of the machine. `None` if the socket's permissions or another front
    /// already do.
    pub token: Option<AdminToken>,
}

/// Middleware that enforces an [`AccessPolicy`].
pub(crate) async fn check(
    State(policy): State<AccessPolicy>,
    request: Request,
    next: Next,
) -> Response {
    match policy.check(&request) {
        Ok(()) => next.run(request).await,
        Err(problem) => {
            // Log neither the URI nor the headers: a misdirected request may contain secrets.
            tracing::debug!(reason = problem.detail, "refused a request");
            problem.into_response()
        }
    }
}

impl AccessPolicy {
    fn check<B>(&self, request: &http::Request<B>) -> Result<(), Problem> {
        self.guard.check(request).map_err(|rejection| {
            let kind = match rejection {
                OriginGuardError::UnknownHost => ProblemKind::HostNotAllowed,
                OriginGuardError::CrossOrigin => ProblemKind::OriginNotAllowed,
            };
            Problem::new(kind, rejection.to_string())
        })?;
        match &self.token {
            Some(token) if !has_token(token, request.headers()) => Err(Problem::new(
                ProblemKind::Unauthorized,
                "send the daemon's token as `Authorization: Bearer <token>`",
            )),
            _ => Ok(()),
        }
    }
}

fn has_token(token: &AdminToken, headers: &HeaderMap) -> bool {
    bearer_token(headers).is_some_and(|provided| token.matches(provided))
}

/// Returns the bearer token, if the request has exactly one `Authorization` header.
pub fn bearer_token(headers: &HeaderMap) -> Option<&[u8]> {
    let mut provided = headers.get_all(AUTHORIZATION).iter();
    let (Some(provided), None) = (provided.next(), provided.next()) else { return None };
    parse_bearer(provided.as_bytes())
}

/// Extracts the token from the value of an `Authorization` header.
pub fn parse_bearer(value: &[u8]) -> Option<&[u8]> {
    let (scheme, token) = value.split_at_checked("bearer ".len())?;
    scheme.eq_ignore_ascii_case(b"bearer ").then_some(token)
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    #[test]
    fn checks_token_after_host_and_origin() {
        const SECRET: &str = "0123456789abcdef0123456789abcdef";
        let policy = AccessPolicy { token: AdminToken::new(SECRET), ..AccessPolicy::default() };
        let check = |host: &str, provided: &[&str]| {
            let request = Request::get("/").header("host", host);
            let request =
                provided.iter().fold(request, |all, item| all.header(AUTHORIZATION, *item));
            let request = request.body(()).expect("a well-formed request");
            policy.check(&request).err().map(|problem| problem.kind)
        };
        let right = format!("bearer {SECRET}");
        assert_eq!(check("localhost:7979", &[&right]), None);
        for wrong in [SECRET, "Bearer", "Bearer ", "Basic abc", "Bearer wrong"] {
            assert_eq!(
                check("localhost:7979", &[wrong]),
                Some(ProblemKind::Unauthorized),
                "{wrong}"
            );
        }
        assert_eq!(check("localhost:7979", &[&right, &right]), Some(ProblemKind::Unauthorized));
        assert_eq!(check("localhost:7979", &[]), Some(ProblemKind::Unauthorized));
        assert_eq!(check("evil.example", &[]), Some(ProblemKind::HostNotAllowed));
    }
}
