//! Lets authentication call the services of an app.

use std::sync::Weak;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use synod_auth::ServiceCaller;
use synod_spec::Listener;
use synod_task::BoxFuture;

use crate::proxy_state::ProxyState;
use crate::subrequest::Subrequest;

/// Authentication applies its own, shorter timeouts.
const CALL_TIMEOUT: Duration = Duration::from_secs(3600);

/// The reference is weak, because the proxy owns the key cache that may keep this caller.
pub(super) struct ProxyServiceCaller {
    pub(super) proxy: Weak<ProxyState>,
    /// The name of the route that authenticates.
    pub(super) route: String,
}

impl ServiceCaller for ProxyServiceCaller {
    fn call(
        &self,
        app: &str,
        to: &Listener,
        request: Request<()>,
        body_len_max: usize,
    ) -> BoxFuture<'static, Result<Response<Bytes>, String>> {
        let (proxy, app, target) = (self.proxy.upgrade(), app.to_owned(), to.clone());
        let route = self.route.clone();
        let (parts, ()) = request.into_parts();
        Box::pin(async move {
            let proxy = proxy.ok_or("the gateway is shutting down")?;
            let subrequest = Subrequest {
                app: &app,
                target: &target,
                method: parts.method,
                uri: parts.uri,
                headers: parts.headers,
                timeout: CALL_TIMEOUT,
                body_max: body_len_max,
                parent: None,
                route: None,
                caller: &route,
            };
            subrequest.send(&proxy).await.map_err(|cause| cause.to_string())
        })
    }
}
