static_resources:
  listeners:
    - address: { socket_address: { address: 127.0.0.1, port_value: @PLAIN@ } }
      filter_chains:
        - filters:
            - name: http
              typed_config:
                "@type": &manager type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: plain
                use_remote_address: true
                normalize_path: true
                generate_request_id: false
                route_config: &routes
                  virtual_hosts:
                    - name: all
                      domains: ["*"]
                      routes: [{ match: { prefix: /r7/ }, route: { cluster: backend, timeout: 30s } }]
                http_filters:
                  - &router
                    name: router
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
    - address: { socket_address: { address: 127.0.0.1, port_value: @TLS@ } }
      filter_chains:
        - transport_socket:
            name: tls
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
              common_tls_context:
                tls_certificates:
                  - certificate_chain: { filename: "@DIR@/cert.pem" }
                    private_key: { filename: "@DIR@/cert.pem.key" }
          filters:
            - name: http
              typed_config:
                "@type": *manager
                stat_prefix: tls
                use_remote_address: true
                normalize_path: true
                route_config: *routes
                http_filters:
                  - name: rate
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.local_ratelimit.v3.LocalRateLimit
                      stat_prefix: rate
                      token_bucket: { max_tokens: 1000000, tokens_per_fill: 1000000, fill_interval: 1s }
                      filter_enabled: { default_value: { numerator: 100 } }
                      filter_enforced: { default_value: { numerator: 100 } }
                      enable_x_ratelimit_headers: DRAFT_VERSION_03
                  - *router
  clusters:
    - name: backend
      connect_timeout: 2s
      load_assignment:
        cluster_name: backend
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: @BACKEND@ } } }
