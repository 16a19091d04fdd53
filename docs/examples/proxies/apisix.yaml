# conf/apisix.yaml for APISIX in standalone mode. It needs apisix-config.yaml. Run:
# keyquorum gateway --refresh --rules rules.yaml --url-from x-forwarded-uri --method-from x-forwarded-method
#
# The application must echo refreshed cookies: see docs/guides/gateway-login.md.
#
# Keep forward-auth: the openid-connect plugin caches introspection results until the token expires, so it misses
# logouts. The cors plugin answers every OPTIONS request itself.

routes:
  - id: device # sessions that are bound to a device
    uri: /_keyquorum/device/*
    # uri also matches /auth/../_keyquorum/…, which APISIX would pass on as it is.
    vars: [[real_request_uri, "~~", '^/_keyquorum/device/(register|refresh)(\?|$)']]
    upstream: {type: roundrobin, nodes: {"127.0.0.1:7480": 1}}
  - id: shop
    uri: /*
    enable_websocket: true
    upstream: {type: roundrobin, nodes: {"127.0.0.1:3000": 1}}
    plugins:
      forward-auth:
        uri: http://127.0.0.1:7480/auth
        timeout: 15000 # longer than the gateway waits for the cluster
        status_on_error: 503
        request_headers: # with the last two, the gateway refuses a client that sends them
          [Authorization, Cookie, X-HTTP-Method-Override, X-HTTP-Method, X-Method-Override, Sec-WebSocket-Version,
           Secure-Session-Skipped, Keyquorum-Cookie, Keyquorum-Refresh-Cookie]
        upstream_headers:
          [X-Auth-User, X-Auth-Session, X-Auth-Grace, X-Auth-Plan, Keyquorum-Cookie, Keyquorum-Refresh-Cookie]
        client_headers: [Set-Cookie, WWW-Authenticate, Retry-After, Location]
      # forward-auth cannot add headers to the application's response, so APISIX handles CORS itself.
      cors:
        allow_origins: https://app.shop.example
        allow_credential: true
        allow_methods: GET,POST,PUT,PATCH,DELETE
        allow_headers: Authorization,Content-Type
        expose_headers: WWW-Authenticate
      response-rewrite:
        headers:
          set: {Cache-Control: no-store}
          remove: # some caches obey these instead of Cache-Control
            [CDN-Cache-Control, Cloudflare-CDN-Cache-Control, Akamai-Cache-Control, Surrogate-Control, Edge-Control,
             X-Accel-Expires]
#END
