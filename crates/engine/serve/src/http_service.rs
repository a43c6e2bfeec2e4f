//! A type-erased HTTP request handler.

use std::io;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use synod_task::BoxFuture;

/// The body of a response. It is axum's type, so a router's responses are not boxed again.
pub type ResponseBody = Body;

/// A pending response. An error closes the HTTP/1 connection or resets the HTTP/2 stream.
pub type ResponseFuture = BoxFuture<'static, io::Result<Response<ResponseBody>>>;

/// Handles the requests of a connection. Clones share the handler.
#[derive(Clone)]
pub struct HttpService(Arc<dyn Fn(Request<Incoming>) -> ResponseFuture + Send + Sync>);

impl HttpService {
    pub fn new(
        handler: impl Fn(Request<Incoming>) -> ResponseFuture + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(handler))
    }

    #[must_use]
    pub fn from_router(router: Router) -> Self {
        let service = TowerToHyperService::new(router);
        Self::new(move |request| {
            let response = service.call(request);
            Box::pin(async { response.await.map_err(|never| match never {}) })
        })
    }
}

impl Service<Request<Incoming>> for HttpService {
    type Response = Response<ResponseBody>;
    type Error = io::Error;
    type Future = ResponseFuture;

    fn call(&self, request: Request<Incoming>) -> ResponseFuture {
        (self.0)(request)
    }
}
