static_resources:
  listeners:
    - address: { socket_address: { address: 127.0.0.1, port_value: @TLS@ } }
      filter_chains:
        - filters:
            - name: http
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: plain
                use_remote_address: true
                normalize_path: true
                generate_request_id: false
                route_config:
                  virtual_hosts:
                    - name: all
                      domains: ["*"]
                      routes: [{ match: { prefix: /r7/ }, route: { cluster: backend, timeout: 30s } }]
                http_filters:
                  - name: router
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
          transport_socket:
            name: tls
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
              require_client_certificate: true
              common_tls_context:
                tls_params: { tls_maximum_protocol_version: TLSv1_3 }
                validation_context: { trusted_ca: { filename: "@DIR@/cert.pem" } }
                tls_certificates:
                  - certificate_chain: { filename: "@DIR@/cert.pem" }
                    private_key: { filename: "@DIR@/cert.pem.key" }
  clusters:
    - name: backend
      connect_timeout: 2s
      load_assignment:
        cluster_name: backend
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: @BACKEND@ } } }
