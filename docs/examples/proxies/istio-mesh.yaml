# Add this to Istio's meshConfig before you apply istio.yaml.
#
# Keep the namespace in the provider's service. Without it, Istio denies all requests once a second namespace defines
# the same host.
extensionProviders:
  - name: keyquorum
    envoyExtAuthzHttp:
      service: shop/keyquorum.local # the ServiceEntry's namespace and host
      port: 7480
      timeout: 15s # longer than the gateway waits for the cluster
      pathPrefix: /auth
      statusOnError: "503"
      # With x* and keyquorum*, the gateway sees forged copies of its headers in any spelling, and refuses them.
      includeRequestHeadersInCheck:
        [authorization, cookie, origin, access-control-request-method, sec-websocket-version, secure-session-skipped,
         sec-secure-session-id, x*, keyquorum*]
      headersToUpstreamOnAllow: [x-auth-*, keyquorum-*]
      headersToDownstreamOnAllow: [cache-control]
