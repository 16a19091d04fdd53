# Needs istio-mesh.yaml. In a second container of the application's pod, run:
# keyquorum gateway --refresh --rules rules.yaml --url-from path --method-from request
#
# The application must echo refreshed cookies, and serve the paths for sessions that are bound to a device: see
# docs/guides/gateway-login.md.
#
# Istio silently skips the gateway on ports that it treats as TCP, so this file declares the port as HTTP and closes
# the pod's TCP ports. If the pod already has ALLOW policies, add methods to those instead of applying only-http.

apiVersion: v1
kind: Service
metadata: {name: shop, namespace: shop}
spec:
  selector: {app: shop}
  ports: [{name: web, port: 3000, appProtocol: http}] # Istio ignores the policy on a TCP port
---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {name: keyquorum, namespace: shop}
spec:
  hosts: [keyquorum.local]
  endpoints: [{address: 127.0.0.1}]
  ports: [{name: http, number: 7480, protocol: HTTP}]
  resolution: STATIC
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: keyquorum, namespace: shop}
spec:
  selector: {matchLabels: {app: shop}}
  action: CUSTOM
  provider: {name: keyquorum}
  rules: [{}]
---
# Only HTTP requests have a method, so this closes the pod's TCP ports.
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: only-http, namespace: shop}
spec:
  selector: {matchLabels: {app: shop}}
  action: ALLOW
  rules: [{to: [{operation: {methods: ["*"]}}]}]
---
# A sidecar cannot route preflights elsewhere, so Istio's ingress gateway handles CORS.
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: shop, namespace: shop}
spec:
  hosts: [shop.example]
  gateways: [istio-system/ingress] # your Gateway resource
  http:
    - route: [{destination: {host: shop}}]
      headers:
        response:
          remove: # some caches obey these instead of Cache-Control
            [cdn-cache-control, cloudflare-cdn-cache-control, akamai-cache-control, surrogate-control, edge-control,
             x-accel-expires]
      corsPolicy:
        allowOrigins: [{exact: "https://app.shop.example"}]
        allowCredentials: true
        allowMethods: [GET, POST, PUT, PATCH, DELETE]
        allowHeaders: [Authorization, Content-Type]
