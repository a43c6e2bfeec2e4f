//! Tables of routes: one declaration gives both the axum route and its OpenAPI operation.

/// Defines `routes()`, a router with the given state, and `operations()`, which describes it. The
/// attribute controls when `operations()` is compiled.
///
/// ```text
/// routes! {
///     #[cfg(test)]
///     State;
///     "tag" {
///         /// The summary
///         ///
///         /// A description, if one is needed.
///         operation_id: post "/v1/things" => handler, status(201);
///     }
/// }
/// ```
///
/// The handler's signature gives the query, the body and the response. Further details follow the
/// handler, as calls to methods of `openapi::ApiOperation`. Only tests compile those calls.
#[macro_export]
macro_rules! routes {
    (#[$documented:meta] $state:ty; $($tag:literal {$(
        $(#[doc = $doc:literal])+
        $id:ident: $method:ident $path:literal => $handler:path
        $(, $detail:ident $(::<$type:ty>)? ($($argument:expr),*))*;
    )+})+) => {
        pub(crate) fn routes() -> axum::Router<$state> {
            axum::Router::new()$($(.route($path, axum::routing::$method($handler)))+)+
        }

        #[$documented]
        pub(crate) fn operations(
            schemas: &$crate::openapi::SchemaRegistry,
        ) -> Vec<$crate::openapi::ApiOperation<'_>> {
            vec![$($(
                $crate::openapi::ApiOperation::new(schemas, stringify!($method), $path)
                    .named($tag, stringify!($id), &[$($doc),+])
                    .handled_by($handler)
                    $(.$detail$(::<$type>)?($($argument),*))*,
            )+)+]
        }
    };
}
