# Dynamic configuration for the file provider of Traefik 3.7. Run:
# keyquorum gateway --refresh --rules rules.yaml --url-from x-forwarded-uri --method-from x-forwarded-method
#
# The application must echo refreshed cookies: see docs/guides/gateway-login.md. Do not use addAuthCookiesToResponse
# instead. It drops the application's own cookie of the same name, and so undoes a login or a logout.

http:
  routers:
    shop:
      rule: PathPrefix(`/`)
      middlewares: [browser, keyquorum]
      service: shop
    # After an upgrade to h2c, Traefik would not see the requests. The longer rule wins, so keep the first one in it.
    shop-h2c:
      rule: PathPrefix(`/`) && HeaderRegexp(`Upgrade`, `(?i)h2c`)
      middlewares: [no-upgrade, browser, keyquorum]
      service: shop
    # Sessions that are bound to a device. If you lengthen the rules above, lengthen this one too.
    shop-device:
      rule: Path(`/_keyquorum/device/register`) || Path(`/_keyquorum/device/refresh`)
      service: keyquorum
  middlewares:
    no-upgrade:
      headers:
        customRequestHeaders: {Upgrade: ""} # an empty value removes a header
    browser:
      headers:
        customRequestHeaders:
          Forwarded: ""
          X-Original-URL: "" # some frameworks obey these two instead of the path
          X-Rewrite-URL: ""
        customResponseHeaders:
          Cache-Control: no-store
          CDN-Cache-Control: "" # some caches obey these instead
          Cloudflare-CDN-Cache-Control: ""
          Akamai-Cache-Control: ""
          Surrogate-Control: ""
          Edge-Control: ""
          X-Accel-Expires: ""
        # forwardAuth cannot add headers to the application's response, so Traefik handles CORS itself.
        accessControlAllowOriginList: [https://app.shop.example]
        accessControlAllowCredentials: true
        accessControlAllowMethods: [GET, POST, PUT, PATCH, DELETE]
        accessControlAllowHeaders: [Authorization, Content-Type]
        addVaryHeader: true
    keyquorum:
      forwardAuth:
        address: http://127.0.0.1:7480/auth
        trustForwardHeader: false # or a client could name the URL and the method
        preserveLocationHeader: true # or a redirect would lead to the gateway's address
        # Traefik removes these headers from the client's request, and copies them from the gateway's response.
        authResponseHeaders: [Keyquorum-Cookie, Keyquorum-Refresh-Cookie]
        authResponseHeadersRegex: (?i)^x[^a-z0-9]auth[^a-z0-9] # some applications read X_Auth_User as X-Auth-User
        # Login page:
        #authSigninURL: /login
  services:
    shop:
      loadBalancer:
        servers: [{url: "http://127.0.0.1:3000"}]
    keyquorum:
      loadBalancer:
        servers: [{url: "http://127.0.0.1:7480"}]
