//! Scaling, rollouts and the runs of tasks.

use http::Method;
use synod_api::{PromoteBody, RolloutChange, RunBody, RunResponse, ScaleBody, ScaleResponse};

use super::{AppClient, ResponseFuture};
use crate::percent_encode;

impl<'a> AppClient<'a> {
    pub fn scale_service(self, service: &str, instances: u32) -> ResponseFuture<'a, ScaleResponse> {
        let path = self.service_path(service, "scale");
        self.client.with_body(Method::POST, path, &ScaleBody { instances })
    }

    pub fn promote_rollout(
        self,
        service: &str,
        body: &PromoteBody,
    ) -> ResponseFuture<'a, RolloutChange> {
        self.client.with_body(Method::POST, self.service_path(service, "rollout/promote"), body)
    }

    pub fn abort_rollout(self, service: &str) -> ResponseFuture<'a, RolloutChange> {
        self.client.without_body(Method::POST, self.service_path(service, "rollout/abort"))
    }

    pub fn start_run(self, task: &str, args: Vec<String>) -> ResponseFuture<'a, RunResponse> {
        self.client.with_body(Method::POST, self.service_path(task, "runs"), &RunBody { args })
    }

    pub fn cancel_run(self, task: &str, number: u64) -> ResponseFuture<'a, RunResponse> {
        let path = self.service_path(task, &format!("runs/{number}/cancel"));
        self.client.without_body(Method::POST, path)
    }

    fn service_path(self, service: &str, rest: &str) -> String {
        self.path(&format!("/services/{}/{rest}", percent_encode(service)))
    }
}
