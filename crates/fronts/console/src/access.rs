//! Authenticates and authorizes console requests.
//!
//! A request must use the console's host name, with any port so that tunnels work. It must carry a
//! session cookie or a sign-in token. A token is exchanged for a session and removed from the URL
//! by a redirect. Mutating requests must be same-origin and come from an operator.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{Method, StatusCode};
use synod_api::{ConsoleRole, ConsoleUser};
use synod_crypto::constant_time_eq;

use crate::error::PageError;
use crate::grants::{GrantStore, SESSION_TTL};
use crate::link::PageUrl;

const COOKIE: &str = "synod-session";

/// Set on every response. Inline `style` attributes are allowed, to position bars and marks; no
/// other inline content is.
const SECURITY_HEADERS: [(HeaderName, &str); 4] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; style-src-attr 'unsafe-inline'; \
         img-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    (header::REFERRER_POLICY, "same-origin"),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
];

/// The session of an authenticated request.
#[derive(Clone)]
pub(crate) struct BrowserSession {
    pub(crate) user: ConsoleUser,
    /// The session's store and secret. `None` if an access token authenticated the connection, which
    /// closes when the token is revoked.
    grant: Option<(Arc<GrantStore>, String)>,
}

impl BrowserSession {
    pub(crate) fn relayed(user: ConsoleUser) -> Self {
        Self { user, grant: None }
    }

    /// Returns whether the session is neither expired nor revoked. Streams recheck this, because
    /// they outlive the initial check.
    pub(crate) fn is_valid(&self) -> bool {
        self.grant.as_ref().is_none_or(|(grants, secret)| grants.session(secret).is_some())
    }
}

/// Middleware that authorizes a request and adds the security headers to its response.
pub(crate) async fn check(
    State(grants): State<Arc<GrantStore>>,
    request: Request,
    next: Next,
) -> Response {
    let mut response = authorize(&grants, request, next).await.into_response();
    let headers = response.headers_mut();
    for (name, value) in SECURITY_HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}

async fn authorize(
    grants: &Arc<GrantStore>,
    mut request: Request,
    next: Next,
) -> Result<Response, PageError> {
    let headers = request.headers();
    let host = header_text(headers, header::HOST).unwrap_or_default().to_ascii_lowercase();
    let name = host.split(':').next().unwrap_or_default();
    if !constant_time_eq(name.as_bytes(), grants.host().as_bytes()) {
        let text = "The console is served only under its own host name. Run `synod console` to get a \
             link.";
        return Err(PageError::new(StatusCode::MISDIRECTED_REQUEST, "Wrong host name", text));
    }
    if request.uri().path().starts_with("/assets/") {
        return Ok(next.run(request).await);
    }
    let session = cookies(headers, COOKIE).find_map(|secret| {
        let user = grants.session(secret)?;
        Some(BrowserSession { user, grant: Some((Arc::clone(grants), secret.to_owned())) })
    });
    let url = PageUrl::from_uri(request.uri());
    // A prefetch must not consume the single-use token.
    let is_navigation = request.method() == Method::GET && !headers.contains_key("sec-purpose");
    if let Some(token) = url.get("token").filter(|_| is_navigation) {
        return redeem(grants, token, session.is_some(), &url.clone().without("token"));
    }
    let Some(session) = session else {
        let text = "Run `synod console` where the app runs, and open the link that it prints.";
        return Err(PageError::new(
            StatusCode::UNAUTHORIZED,
            "This browser is not signed in",
            text,
        ));
    };
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        let forbidden = |text| Err(PageError::new(StatusCode::FORBIDDEN, "Request rejected", text));
        if header_text(headers, header::ORIGIN) != Some(&format!("http://{host}")) {
            return forbidden("The request did not come from a page of the console.");
        }
        if session.user.role != ConsoleRole::Operator {
            return forbidden(
                "This session is read-only. Run `synod console` to get an operator link.",
            );
        }
    }
    request.extensions_mut().insert(session);
    Ok(next.run(request).await)
}

fn redeem(
    grants: &GrantStore,
    token: &str,
    is_signed_in: bool,
    target: &PageUrl,
) -> Result<Response, PageError> {
    // Two leading slashes would redirect to another host.
    let redirect =
        Redirect::to(&format!("/{}", target.to_string().trim_start_matches(['/', '\\'])));
    match grants.redeem(token)? {
        Some(secret) => {
            let seconds = SESSION_TTL.as_secs();
            let cookie =
                format!("{COOKIE}={secret}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Lax");
            Ok(([(header::SET_COOKIE, cookie)], redirect).into_response())
        }
        None if is_signed_in => Ok(redirect.into_response()),
        None => {
            let text = "A link works once, within ten minutes. `synod console` prints a new one.";
            Err(PageError::new(StatusCode::UNAUTHORIZED, "This link is no longer valid", text))
        }
    }
}

/// Returns the values of all cookies called `name`. Other hosts under `localhost` may have set
/// duplicates.
fn cookies<'a>(headers: &'a HeaderMap, name: &str) -> impl Iterator<Item = &'a str> {
    let lines = headers.get_all(header::COOKIE).iter();
    let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    pairs.filter_map(move |pair| {
        str::from_utf8(pair).ok()?.trim().strip_prefix(name)?.strip_prefix('=')
    })
}

/// Returns the browser's chosen theme, or an empty string for the system default.
pub(crate) fn theme(headers: &HeaderMap) -> &'static str {
    let chosen = cookies(headers, "theme").next();
    ["dark", "light"].into_iter().find(|theme| Some(*theme) == chosen).unwrap_or("")
}

fn header_text(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok()
}
