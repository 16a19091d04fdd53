# Dynamic configuration for Traefik's file provider. Run:
# keyquorum gateway --rules rules.yaml --url-from x-forwarded-uri --method-from x-forwarded-method

http:
  routers:
    shop:
      rule: PathPrefix(`/`)
      middlewares: [browser, keyquorum]
      service: shop
  middlewares:
    # forwardAuth cannot add headers to the application's response, so Traefik handles CORS itself.
    browser:
      headers:
        customResponseHeaders: {Cache-Control: no-store}
        accessControlAllowOriginList: [https://app.shop.example]
        accessControlAllowCredentials: true
        accessControlAllowMethods: [GET, POST, PUT, PATCH, DELETE]
        accessControlAllowHeaders: [Authorization, Content-Type]
        addVaryHeader: true
    keyquorum:
      forwardAuth:
        address: http://127.0.0.1:7480/auth
        trustForwardHeader: false # or a client could name the URL and the method
        authResponseHeaders: [X-Auth-User, X-Auth-Session, X-Auth-Plan]
  services:
    shop:
      loadBalancer:
        servers: [{url: "http://127.0.0.1:3000"}]
