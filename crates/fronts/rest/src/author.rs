//! Attributes changes to the authenticated user.

tokio::task_local! {
    static USER: String;
}

/// Runs a request's handler on behalf of the user `name`.
pub async fn as_user<T>(name: String, handler: impl Future<Output = T>) -> T {
    USER.scope(name, handler).await
}

/// Returns the authenticated user, or else the author that the request claims. It must be called
/// from the request's task.
#[must_use]
pub fn author(claimed: Option<String>) -> Option<String> {
    USER.try_with(String::clone).ok().or(claimed)
}
