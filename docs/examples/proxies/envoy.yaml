# Start Envoy with "envoy -c envoy.yaml", and run:
# keyquorum gateway --refresh --rules rules.yaml --url-from path --method-from request
#
# The application must echo refreshed cookies: see docs/guides/gateway-login.md.
#
# Envoy appends the gateway's CORS headers, so the application must not send its own. Envoy's 503 during an outage
# has no CORS headers.

static_resources:
  listeners:
    - address: {socket_address: {address: 0.0.0.0, port_value: 80}}
      filter_chains:
        - filters:
            - name: envoy.filters.network.http_connection_manager
              typed_config:
                "@type":
                  type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: shop
                use_remote_address: true
                upgrade_configs: [{upgrade_type: websocket}]
                route_config:
                  virtual_hosts:
                    - name: shop
                      domains: ["*"]
                      response_headers_to_remove: # some caches obey these instead of Cache-Control
                        [cdn-cache-control, cloudflare-cdn-cache-control, akamai-cache-control, surrogate-control,
                         edge-control, x-accel-expires]
                      routes:
                        - match: # preflights
                            prefix: /
                            headers:
                              - {name: ":method", string_match: {exact: OPTIONS}}
                              - {name: origin, present_match: true}
                              - {name: access-control-request-method, present_match: true}
                          route: {cluster: keyquorum, prefix_rewrite: /cors/}
                          typed_per_filter_config: &unchecked
                            envoy.filters.http.ext_authz:
                              "@type": type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthzPerRoute
                              disabled: true
                        - match: # sessions that are bound to a device
                            safe_regex: {regex: "/_keyquorum/device/(register|refresh)"}
                          route: {cluster: keyquorum}
                          typed_per_filter_config: *unchecked
                        - match: {prefix: /}
                          route: {cluster: shop, timeout: 0s}
                http_filters:
                  - name: envoy.filters.http.ext_authz
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthz
                      status_on_error: {code: ServiceUnavailable}
                      # With the prefixes, the gateway sees method overrides, and refuses forged copies of its headers.
                      allowed_headers:
                        patterns:
                          [{exact: cookie}, {exact: origin}, {exact: sec-websocket-version},
                           {exact: secure-session-skipped}, {prefix: x}, {prefix: keyquorum}]
                      http_service:
                        # The timeout is longer than the gateway waits for the cluster.
                        server_uri: {uri: "http://keyquorum", cluster: keyquorum, timeout: 15s}
                        path_prefix: /auth
                        authorization_response:
                          allowed_upstream_headers:
                            patterns: [{prefix: x-auth-}, {prefix: keyquorum-}]
                          allowed_client_headers_on_success:
                            patterns: [{prefix: access-control-}, {exact: vary}, {exact: cache-control}]
                  - name: envoy.filters.http.router
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
  clusters:
    - name: keyquorum
      load_assignment:
        cluster_name: keyquorum
        endpoints:
          - lb_endpoints: [{endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: 7480}}}}]
    - name: shop
      load_assignment:
        cluster_name: shop
        endpoints:
          - lb_endpoints: [{endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: 3000}}}}]
