# conf/apisix.yaml for APISIX in standalone mode. It needs apisix-config.yaml. Run:
# keyquorum gateway --rules rules.yaml --url-from x-forwarded-uri --method-from x-forwarded-method
#
# Keep forward-auth: the openid-connect plugin caches introspection results until the token expires, so it misses
# logouts. The cors plugin answers every OPTIONS request itself.

routes:
  - id: shop
    uri: /*
    enable_websocket: true
    upstream: {type: roundrobin, nodes: {"127.0.0.1:3000": 1}}
    plugins:
      forward-auth:
        uri: http://127.0.0.1:7480/auth
        timeout: 5000
        status_on_error: 503
        request_headers: [Authorization, Cookie, X-HTTP-Method-Override, X-HTTP-Method, X-Method-Override]
        upstream_headers: [X-Auth-User, X-Auth-Session, X-Auth-Plan]
        client_headers: [Set-Cookie, WWW-Authenticate]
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
#END
