//! The standard gRPC health service, used by load balancers.

use std::sync::Arc;

use futures_util::stream::once;
use futures_util::{Stream, StreamExt};
use synod_access::RequiredAccess;
use synod_etcd_proto::health::health_check_response::ServingStatus;
use synod_etcd_proto::health::{HealthCheckRequest, HealthCheckResponse};
use tonic::Status;

use crate::Error;
use crate::call::{CallContext, StreamCall, UnaryCall};

/// Reports the server as serving even without a leader, because some calls still work then.
fn status(service: &str) -> HealthCheckResponse {
    let status = match service {
        "" => ServingStatus::Serving,
        _ => ServingStatus::ServiceUnknown,
    };
    HealthCheckResponse { status: status.into() }
}

impl UnaryCall for HealthCheckRequest {
    type Response = HealthCheckResponse;

    fn check(&self, _: &crate::EtcdFrontOptions) -> Result<(), Error> {
        if self.service.is_empty() { Ok(()) } else { Err(Error::UnknownService) }
    }

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Anyone
    }

    async fn serve(self, _: &CallContext) -> Result<HealthCheckResponse, Error> {
        Ok(status(&self.service))
    }
}

impl StreamCall for HealthCheckRequest {
    type Response = HealthCheckResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Anyone
    }

    /// Sends the status once, because it does not change until shutdown.
    fn open(
        self,
        ctx: Arc<CallContext>,
    ) -> impl Stream<Item = Result<HealthCheckResponse, Status>> + Send + 'static {
        let status = status(&self.service);
        once(async move { Ok(status) }).chain(once(async move {
            ctx.tasks.cancelled().await;
            Err(Error::Stopped.into())
        }))
    }
}
