# Gateway API with Envoy Gateway 1.9. It expects the Helm chart's gateways in the namespace auth, running as:
# keyquorum gateway --refresh --rules rules.yaml --url-from path --method-from request
#
# In the chart's values, that is:
#
#   gateway:
#     enabled: true
#     args: [--refresh, --url-from=path, --method-from=request]
#     roles: [verifier, refresher]
#     rules: [{path: /login, exact: true, access: public}]
#   networkPolicy:
#     proxies: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: envoy-gateway-system}}}]
#
# The application must echo refreshed cookies: see docs/guides/gateway-login.md.
#
# Check that the status of both policies says Accepted. Another SecurityPolicy for the route, or another
# ClientTrafficPolicy for the Gateway, can take the place of these.

apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: shop, namespace: shop}
spec:
  gatewayClassName: eg # your GatewayClass for Envoy Gateway
  listeners:
    - name: https
      protocol: HTTPS
      port: 443
      tls: {certificateRefs: [{name: shop-tls}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: shop, namespace: shop}
spec:
  parentRefs: [{name: shop}]
  hostnames: [shop.example]
  rules:
    - backendRefs: [{name: shop, port: 3000}]
      timeouts: {request: 0s} # for streams
---
# Sessions that are bound to a device. No SecurityPolicy may apply to this route.
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: shop-device, namespace: shop}
spec:
  parentRefs: [{name: shop}]
  hostnames: [shop.example]
  rules:
    - matches:
        - path: {type: Exact, value: /_keyquorum/device/register}
        - path: {type: Exact, value: /_keyquorum/device/refresh}
      backendRefs: [{name: keyquorum-gateway, namespace: auth, port: 7480}]
---
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: SecurityPolicy
metadata: {name: keyquorum, namespace: shop}
spec:
  targetRefs: [{group: gateway.networking.k8s.io, kind: HTTPRoute, name: shop}]
  extAuth:
    timeout: 15s # longer than the gateway waits for the cluster
    statusOnError: 503
    headersToExtAuth: # with the last two, the gateway refuses a client that sends them
      [cookie, x-http-method-override, x-http-method, x-method-override, sec-websocket-version, secure-session-skipped,
       keyquorum-cookie, keyquorum-refresh-cookie]
    http:
      backendRefs: [{name: keyquorum-gateway, namespace: auth, port: 7480}]
      path: /auth
      headersToBackend:
        [x-auth-user, x-auth-session, x-auth-grace, x-auth-plan, keyquorum-cookie, keyquorum-refresh-cookie]
  # extAuth cannot add headers to the application's response, so Envoy handles CORS itself.
  cors:
    allowOrigins: ["https://app.shop.example"]
    allowCredentials: true
    allowMethods: [GET, POST, PUT, PATCH, DELETE]
    allowHeaders: [Authorization, Content-Type]
---
apiVersion: gateway.networking.k8s.io/v1beta1
kind: ReferenceGrant
metadata: {name: shop, namespace: auth}
spec:
  from:
    - {group: gateway.envoyproxy.io, kind: SecurityPolicy, namespace: shop}
    - {group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: shop}
  to: [{group: "", kind: Service, name: keyquorum-gateway}]
---
# These changes precede the check of a request. A route's own header filter would follow it, and remove the user.
apiVersion: gateway.envoyproxy.io/v1alpha1
kind: ClientTrafficPolicy
metadata: {name: keyquorum, namespace: shop}
spec:
  targetRefs: [{group: gateway.networking.k8s.io, kind: Gateway, name: shop}]
  headers:
    withUnderscoresAction: DropHeader
    earlyRequestHeaders:
      remove: [forwarded, x-original-url, x-rewrite-url] # some frameworks obey the last two instead of the path
      removeOnMatch:
        - {type: Prefix, value: x-auth-}
        - {type: Prefix, value: keyquorum-}
        - {type: RegularExpression, value: "[^:]*[^:a-z0-9-].*"} # some applications read X.Auth.User as X-Auth-User
    lateResponseHeaders:
      set: [{name: cache-control, value: no-store}]
      # Some caches obey these instead.
      remove: [surrogate-control, edge-control, x-accel-expires]
      removeOnMatch: [{type: Suffix, value: -cache-control}]
