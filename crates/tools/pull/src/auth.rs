//! The challenges of basic and token authentication.

use anyhow::{Context, Result};
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{Request, Uri};

use crate::credentials::Credentials;
use crate::transport::resolve_url;

/// The parameters of `WWW-Authenticate: Bearer`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TokenChallenge<'a> {
    realm: &'a str,
    service: Option<&'a str>,
    scope: Option<&'a str>,
}

impl<'a> TokenChallenge<'a> {
    pub(crate) fn parse(header: &'a str) -> Option<Self> {
        let (_, parameters) =
            header.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))?;
        let find = |wanted: &str| {
            let mut is_quoted = false;
            let parts = parameters.split(|c| {
                is_quoted ^= c == '"';
                c == ',' && !is_quoted
            });
            let mut pairs = parts.filter_map(|part| part.split_once('='));
            let (_, value) = pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case(wanted))?;
            Some(value.trim().trim_matches('"'))
        };
        Some(Self { realm: find("realm")?, service: find("service"), scope: find("scope") })
    }

    /// Returns the request for a token that can pull `repository`, and push to it if `is_push`.
    pub(crate) fn request(
        &self,
        registry: &Uri,
        repository: &str,
        is_push: bool,
        credentials: Option<&Credentials>,
    ) -> Result<Request<Bytes>> {
        let realm = resolve_url(registry, self.realm)?;
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.extend_pairs(self.service.map(|service| ("service", service)));
        let pull = format!("repository:{repository}:pull");
        match is_push {
            true => form.append_pair("scope", &format!("{pull},push")),
            false => form.append_pair("scope", self.scope.unwrap_or(&pull)),
        };
        if let Some(Credentials::IdentityToken(token)) = credentials {
            form.extend_pairs([("grant_type", "refresh_token"), ("client_id", "synod")]);
            let body = form.append_pair("refresh_token", token).finish();
            let request =
                Request::post(realm).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
            return Ok(request.body(body.into())?);
        }
        let separator = if realm.query().is_some() { '&' } else { '?' };
        let mut request = Request::get(format!("{realm}{separator}{}", form.finish()));
        if let Some(Credentials::Basic(encoded)) = credentials {
            request = request.header(AUTHORIZATION, format!("Basic {encoded}"));
        }
        Ok(request.body(Bytes::new())?)
    }
}

/// Turns a token server's response into a value of `Authorization`.
pub(crate) fn bearer_authorization(body: &[u8]) -> Result<String> {
    let body: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let mut tokens = ["token", "access_token"].into_iter().filter_map(|name| body[name].as_str());
    let token = tokens.find(|token| !token.is_empty()).context("the token server sent no token")?;
    Ok(format!("Bearer {token}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_values_may_hold_separators() {
        let header =
            r#"bearer scope="repository:a:pull,push", Realm="https://a.example/t?a=b",service=s"#;
        let (realm, scope) = ("https://a.example/t?a=b", Some("repository:a:pull,push"));
        assert_eq!(
            TokenChallenge::parse(header),
            Some(TokenChallenge { realm, service: Some("s"), scope })
        );
        assert_eq!(TokenChallenge::parse(r#"Basic realm="a""#), None);
    }
}
