//! The interface between a listener and a protocol.

use synod_task::BoxFuture;

use crate::FrontConnection;

/// The server side of a protocol.
pub trait Front: Send + Sync + 'static {
    /// Serves one connection to its end. Once the front's tasks are cancelled, it finishes the
    /// in-flight requests and closes the connection.
    ///
    /// The future is boxed so that the request path is compiled in the front's own crate.
    fn serve(&self, connection: FrontConnection) -> BoxFuture<'static, ()>;
}
