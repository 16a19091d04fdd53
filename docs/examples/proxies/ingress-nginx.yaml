# ingress-nginx is retired, and has had no security fixes since March 2026. Move to envoy-gateway.yaml.
#
# In the controller's ConfigMap, list the headers at the end of this file in "global-allowed-response-headers".
# In a second container of the controller's pod, run:
# keyquorum gateway --refresh --rules rules.yaml --url-from x-original-url --method-from x-original-method
#
# The application must echo refreshed cookies, and serve the paths for sessions that are bound to a device: see
# docs/guides/gateway-login.md.
#
# The controller sends the gateway's own name as Host, so rules need x-original-url. That URL contains the client's
# Host header, which can differ from the host that nginx routes by. So do not separate applications by host rules:
# give each its own gateway. Do not set auth-cache-key, which delays logouts. An outage gives 500, and so does a
# redirect of the gateway.

apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: shop
  namespace: shop
  annotations:
    nginx.ingress.kubernetes.io/auth-url: http://127.0.0.1:7480/auth
    nginx.ingress.kubernetes.io/auth-response-headers:
      X-Auth-User,X-Auth-Session,X-Auth-Grace,X-Auth-Plan,Keyquorum-Cookie,Keyquorum-Refresh-Cookie
    nginx.ingress.kubernetes.io/auth-always-set-cookie: "true"
    nginx.ingress.kubernetes.io/custom-headers: shop/no-store
    nginx.ingress.kubernetes.io/proxy-buffer-size: 32k
    nginx.ingress.kubernetes.io/proxy-body-size: "0"
    # An Ingress cannot route by method, so the controller handles CORS itself.
    nginx.ingress.kubernetes.io/enable-cors: "true"
    nginx.ingress.kubernetes.io/cors-allow-origin: https://app.shop.example
    nginx.ingress.kubernetes.io/cors-allow-credentials: "true"
    nginx.ingress.kubernetes.io/cors-allow-methods: GET,POST,PUT,PATCH,DELETE
    nginx.ingress.kubernetes.io/cors-allow-headers: Authorization,Content-Type
spec:
  ingressClassName: nginx
  rules:
    - host: shop.example
      http:
        paths:
          - {path: /, pathType: Prefix, backend: {service: {name: shop, port: {number: 3000}}}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: no-store, namespace: shop}
data:
  Cache-Control: no-store
  # Some caches obey these instead.
  CDN-Cache-Control: no-store
  Cloudflare-CDN-Cache-Control: no-store
  Akamai-Cache-Control: no-store
  Surrogate-Control: no-store
  Edge-Control: no-store
