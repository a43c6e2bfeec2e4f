//! Reads Pods and Events for `synod why`.

use axum::extract::State;
use http::Method;
use serde_json::Value;
use synod_k8s::{ObjectKind, PodProblems, ProblemFinder, names};
use synod_kube::KubeError;
use synod_rest::Json;

use super::{PodView, with_timeout};

/// Returns the problems of all services, or the API server's error.
pub(super) async fn read(State(view): State<PodView>) -> Json<Result<PodProblems, String>> {
    let find = async {
        let mut finder = ProblemFinder::default();
        let warnings = ("fieldSelector", "type=Warning");
        view.for_each(ObjectKind::Event, warnings, &mut |it| finder.add_warning(it)).await?;
        let of_apps = ("labelSelector", names::APP_LABEL);
        view.for_each(ObjectKind::Pod, of_apps, &mut |it| finder.add_pod(it)).await?;
        Ok(finder.finish())
    };
    Json(find.await.map_err(|error: KubeError| error.to_string()))
}

impl PodView {
    /// Lists objects in pages, which bounds the memory.
    async fn for_each(
        &self,
        kind: ObjectKind,
        selector: (&str, &str),
        visit: &mut (dyn FnMut(&Value) + Send),
    ) -> Result<(), KubeError> {
        let (path, mut token) = (self.kube.collection_path(kind), String::new());
        loop {
            let query = [selector, ("limit", "100"), ("continue", &token)];
            let page = with_timeout(self.kube.request(Method::GET, &path, &query, None)).await?;
            page["items"].as_array().into_iter().flatten().for_each(&mut *visit);
            page["metadata"]["continue"].as_str().unwrap_or_default().clone_into(&mut token);
            if token.is_empty() {
                return Ok(());
            }
        }
    }
}
