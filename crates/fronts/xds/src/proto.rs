//! The fields of Envoy's v3 API that this front uses, with their names and numbers.
//!
//! The members of a `oneof` are optional fields, and enums are integers, which encode alike. A
//! message field of type `u32` or `bool` is its protobuf wrapper, and `()` is any empty message.

use prost::Message;

macro_rules! messages {
    ($($name:ident { $($tag:tt $field:ident: $type:ty [$($kind:tt)*],)* })*) => {$(
        #[derive(Clone, PartialEq, Message)]
        pub(crate) struct $name {
            $(#[prost($($kind)*, tag = $tag)] pub(crate) $field: $type,)*
        }
    )*};
}

messages! {
    Any {
        1 type_url: String [string],
        2 value: Vec<u8> [bytes = "vec"],
    }
    ProtoDuration {
        1 seconds: u64 [uint64],
        2 nanos: u32 [uint32],
    }
    Percent {
        1 value: f64 [double],
    }

    DiscoveryRequest {
        2 node: Option<ClientNode> [message, optional],
        3 resource_names: Vec<String> [string, repeated],
        4 type_url: String [string],
        5 response_nonce: String [string],
        6 error_detail: Option<ErrorDetail> [message, optional],
    }
    ErrorDetail {
        2 message: String [string],
    }
    ClientNode {
        1 id: String [string],
        3 metadata: Option<NodeMetadata> [message, optional],
        6 user_agent_name: String [string],
    }
    NodeMetadata {
        1 fields: Vec<MetadataField> [message, repeated],
    }
    MetadataField {
        1 key: String [string],
        2 value: Option<MetadataValue> [message, optional],
    }
    MetadataValue {
        2 number_value: f64 [double],
    }
    DiscoveryResponse {
        1 version_info: String [string],
        2 resources: Vec<Any> [message, repeated],
        4 type_url: String [string],
        5 nonce: String [string],
    }
    ConfigSource {
        3 ads: Option<()> [message, optional],
        6 resource_api_version: u32 [uint32],
    }

    Listener {
        1 name: String [string],
        2 address: Option<Address> [message, optional],
        3 filter_chains: Vec<FilterChain> [message, repeated],
        19 api_listener: Option<ApiListener> [message, optional],
        29 enable_reuse_port: Option<bool> [message, optional],
    }
    Address {
        1 socket_address: Option<SocketAddress> [message, optional],
    }
    SocketAddress {
        2 address: String [string],
        3 port_value: u32 [uint32],
    }
    ApiListener {
        1 api_listener: Option<Any> [message, optional],
    }
    FilterChain {
        3 filters: Vec<Filter> [message, repeated],
    }
    // Network filters and HTTP filters have the same fields.
    Filter {
        1 name: String [string],
        4 typed_config: Option<Any> [message, optional],
    }
    HttpConnectionManager {
        2 stat_prefix: String [string],
        3 rds: Option<Rds> [message, optional],
        5 http_filters: Vec<Filter> [message, repeated],
        14 use_remote_address: Option<bool> [message, optional],
        23 upgrade_configs: Vec<UpgradeConfig> [message, repeated],
        24 stream_idle_timeout: Option<ProtoDuration> [message, optional],
        30 normalize_path: Option<bool> [message, optional],
        47 strip_trailing_host_dot: bool [bool],
    }
    Rds {
        1 config_source: Option<ConfigSource> [message, optional],
        2 route_config_name: String [string],
    }
    UpgradeConfig {
        1 upgrade_type: String [string],
    }

    RouteConfiguration {
        1 name: String [string],
        2 virtual_hosts: Vec<VirtualHost> [message, repeated],
        11 max_direct_response_body_size_bytes: Option<u32> [message, optional],
        14 ignore_port_in_host_matching: bool [bool],
    }
    VirtualHost {
        1 name: String [string],
        2 domains: Vec<String> [string, repeated],
        3 routes: Vec<Route> [message, repeated],
    }
    Route {
        1 matcher: Option<RouteMatch> [message, optional],
        2 route: Option<RouteAction> [message, optional],
        3 redirect: Option<RedirectAction> [message, optional],
        7 direct_response: Option<DirectResponseAction> [message, optional],
        9 request_headers_to_add: Vec<HeaderValueOption> [message, repeated],
        10 response_headers_to_add: Vec<HeaderValueOption> [message, repeated],
        11 response_headers_to_remove: Vec<String> [string, repeated],
        12 request_headers_to_remove: Vec<String> [string, repeated],
        14 name: String [string],
    }
    RouteMatch {
        1 prefix: Option<String> [string, optional],
        2 path: Option<String> [string, optional],
        6 headers: Vec<HeaderMatcher> [message, repeated],
        10 safe_regex: Option<RegexMatcher> [message, optional],
    }
    HeaderMatcher {
        1 name: String [string],
        13 string_match: Option<StringMatcher> [message, optional],
    }
    StringMatcher {
        1 exact: Option<String> [string, optional],
        5 safe_regex: Option<RegexMatcher> [message, optional],
    }
    RegexMatcher {
        2 regex: String [string],
    }
    RouteAction {
        3 weighted_clusters: Option<WeightedCluster> [message, optional],
        5 prefix_rewrite: String [string],
        6 host_rewrite_literal: Option<String> [string, optional],
        8 timeout: Option<ProtoDuration> [message, optional],
        9 retry_policy: Option<RetryPolicy> [message, optional],
        24 idle_timeout: Option<ProtoDuration> [message, optional],
        32 regex_rewrite: Option<RegexMatchAndSubstitute> [message, optional],
        36 max_stream_duration: Option<MaxStreamDuration> [message, optional],
    }
    WeightedCluster {
        1 clusters: Vec<ClusterWeight> [message, repeated],
    }
    ClusterWeight {
        1 name: String [string],
        2 weight: Option<u32> [message, optional],
    }
    RegexMatchAndSubstitute {
        1 pattern: Option<RegexMatcher> [message, optional],
        2 substitution: String [string],
    }
    MaxStreamDuration {
        1 max_stream_duration: Option<ProtoDuration> [message, optional],
    }
    RetryPolicy {
        1 retry_on: String [string],
        2 num_retries: Option<u32> [message, optional],
        3 per_try_timeout: Option<ProtoDuration> [message, optional],
        5 retry_host_predicate: Vec<RetryHostPredicate> [message, repeated],
        7 retriable_status_codes: Vec<u32> [uint32, repeated],
        8 retry_back_off: Option<RetryBackOff> [message, optional],
        10 retriable_request_headers: Vec<HeaderMatcher> [message, repeated],
    }
    RetryHostPredicate {
        1 name: String [string],
        3 typed_config: Option<Any> [message, optional],
    }
    RetryBackOff {
        1 base_interval: Option<ProtoDuration> [message, optional],
        2 max_interval: Option<ProtoDuration> [message, optional],
    }
    RedirectAction {
        1 host_redirect: String [string],
        2 path_redirect: Option<String> [string, optional],
        3 response_code: u32 [uint32],
        5 prefix_rewrite: Option<String> [string, optional],
        7 scheme_redirect: Option<String> [string, optional],
        8 port_redirect: u32 [uint32],
    }
    DirectResponseAction {
        1 status: u32 [uint32],
        2 body: Option<DataSource> [message, optional],
    }
    DataSource {
        3 inline_string: String [string],
    }
    HeaderValueOption {
        1 header: Option<HeaderValue> [message, optional],
        3 append_action: u32 [uint32],
        4 keep_empty_value: bool [bool],
    }
    HeaderValue {
        1 key: String [string],
        2 value: String [string],
    }

    Cluster {
        1 name: String [string],
        2 discovery_type: u32 [uint32],
        3 eds_cluster_config: Option<EdsClusterConfig> [message, optional],
        6 lb_policy: u32 [uint32],
        10 circuit_breakers: Option<CircuitBreakers> [message, optional],
        19 outlier_detection: Option<OutlierDetection> [message, optional],
        27 common_lb_config: Option<CommonLbConfig> [message, optional],
        36 typed_extension_protocol_options: Vec<ProtocolOptionsEntry> [message, repeated],
    }
    EdsClusterConfig {
        1 eds_config: Option<ConfigSource> [message, optional],
    }
    CircuitBreakers {
        1 thresholds: Vec<Thresholds> [message, repeated],
    }
    Thresholds {
        2 max_connections: Option<u32> [message, optional],
        3 max_pending_requests: Option<u32> [message, optional],
        4 max_requests: Option<u32> [message, optional],
        8 retry_budget: Option<RetryBudget> [message, optional],
    }
    RetryBudget {
        1 budget_percent: Option<Percent> [message, optional],
        2 min_retry_concurrency: Option<u32> [message, optional],
    }
    OutlierDetection {
        1 consecutive_5xx: Option<u32> [message, optional],
        2 interval: Option<ProtoDuration> [message, optional],
        3 base_ejection_time: Option<ProtoDuration> [message, optional],
        4 max_ejection_percent: Option<u32> [message, optional],
        6 enforcing_success_rate: Option<u32> [message, optional],
        16 failure_percentage_threshold: Option<u32> [message, optional],
        17 enforcing_failure_percentage: Option<u32> [message, optional],
        19 failure_percentage_minimum_hosts: Option<u32> [message, optional],
        20 failure_percentage_request_volume: Option<u32> [message, optional],
        21 max_ejection_time: Option<ProtoDuration> [message, optional],
    }
    CommonLbConfig {
        1 healthy_panic_threshold: Option<Percent> [message, optional],
    }
    ProtocolOptionsEntry {
        1 key: String [string],
        2 value: Option<Any> [message, optional],
    }
    HttpProtocolOptions {
        3 explicit_http_config: Option<ExplicitHttpConfig> [message, optional],
    }
    ExplicitHttpConfig {
        2 http2_protocol_options: Option<()> [message, optional],
    }

    ClusterLoadAssignment {
        1 cluster_name: String [string],
        2 endpoints: Vec<LocalityLbEndpoints> [message, repeated],
    }
    LocalityLbEndpoints {
        1 locality: Option<Locality> [message, optional],
        2 lb_endpoints: Vec<LbEndpoint> [message, repeated],
        3 load_balancing_weight: Option<u32> [message, optional],
    }
    Locality {
        3 sub_zone: String [string],
    }
    LbEndpoint {
        1 endpoint: Option<Endpoint> [message, optional],
        4 load_balancing_weight: Option<u32> [message, optional],
    }
    Endpoint {
        1 address: Option<Address> [message, optional],
    }
}

pub(crate) const TYPE_URL_PREFIX: &str = "type.googleapis.com/";
pub(crate) const HTTP_PROTOCOL_OPTIONS: &str =
    "envoy.extensions.upstreams.http.v3.HttpProtocolOptions";

impl Any {
    pub(crate) fn new(type_name: &str, message: &impl Message) -> Self {
        Self { type_url: format!("{TYPE_URL_PREFIX}{type_name}"), value: message.encode_to_vec() }
    }
}

impl ConfigSource {
    /// The client's ADS stream. The number of `ApiVersion.V3` is 2.
    pub(crate) const ADS: Self = Self { ads: Some(()), resource_api_version: 2 };
}

impl From<std::time::Duration> for ProtoDuration {
    fn from(duration: std::time::Duration) -> Self {
        Self { seconds: duration.as_secs(), nanos: duration.subsec_nanos() }
    }
}

impl From<std::net::SocketAddr> for Address {
    fn from(at: std::net::SocketAddr) -> Self {
        let address = SocketAddress { address: at.ip().to_string(), port_value: at.port().into() };
        Self { socket_address: Some(address) }
    }
}
