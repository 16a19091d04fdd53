# Declarative configuration for Kong. Run:
# keyquorum gateway --refresh --rules rules.yaml --url-from x-forwarded-uri --method-from x-forwarded-method
#
# The application must echo refreshed cookies: see docs/guides/gateway-login.md.
#
# The plugin needs network access, so set "untrusted_lua = lax" in kong.conf. Releases without that value, including
# the open-source ones, need "untrusted_lua_sandbox_requires = resty.http" instead. For large tokens, set
# "nginx_proxy_proxy_buffer_size = 32k" and "nginx_proxy_proxy_buffers = 4 32k".

_format_version: "3.0"
services:
  - name: keyquorum # for sessions that are bound to a device
    url: http://127.0.0.1:7480
    routes: [{name: device, paths: ["~/_keyquorum/device/(register|refresh)$"], strip_path: false, preserve_host: true}]
  - name: shop
    url: http://127.0.0.1:3000
    routes: [{name: shop, paths: [/], strip_path: false, preserve_host: true}]
    plugins:
      - name: pre-function
        config:
          access:
            - |
              local method = kong.request.get_method()
              local headers, truncated = kong.request.get_headers(1000)
              if truncated then return kong.response.exit(431) end
              -- Kong removes the headers named there, even those that this plugin sets. Several lines are a table.
              local connection = headers["connection"] or ""
              if type(connection) == "table" then connection = table.concat(connection, ",") end
              if connection:lower():find("x.auth") then return kong.response.exit(400) end
              local preflight = method == "OPTIONS" and headers["origin"] and headers["access-control-request-method"]
              for _, name in ipairs { "content-length", "transfer-encoding", "expect", "connection", "upgrade" } do
                headers[name] = nil
              end
              headers["x-forwarded-method"] = method
              headers["x-forwarded-host"] = kong.request.get_host()
              headers["x-forwarded-uri"] = kong.request.get_path_with_query()

              local client = require("resty.http").new()
              client:set_timeout(15000) -- longer than the gateway waits for the cluster
              local response = client:request_uri("http://127.0.0.1:7480" .. (preflight and "/cors" or "/auth"),
                { method = preflight and "OPTIONS" or "GET", headers = headers })
              if not response then return kong.response.exit(503) end

              local extra = {} -- headers for the client
              kong.ctx.shared.keyquorum = extra
              for name, value in pairs(response.headers) do
                if name:lower():find("^x%-auth%-") or name:lower():find("^keyquorum%-") then
                  kong.service.request.set_header(name, value) -- the gateway refuses a client that sends these
                end
                if name:lower():find("^access%-control%-") then extra[name] = value end
              end
              if response.headers["X-Auth-User"] ~= "" or response.status ~= 200 then
                extra["Cache-Control"] = "no-store"
              end
              if preflight or response.status ~= 200 then
                extra["Set-Cookie"] = response.headers["Set-Cookie"]
                extra["WWW-Authenticate"] = response.headers["Www-Authenticate"]
                extra["Retry-After"] = response.headers["Retry-After"]
                extra["Location"] = response.headers["Location"]
                return kong.response.exit(response.status)
              end
          header_filter:
            - |
              local extra = kong.ctx.shared.keyquorum or {}
              for name, value in pairs(extra) do kong.response.set_header(name, value) end
              if extra["Cache-Control"] then -- some caches obey these instead
                for _, name in ipairs { "CDN-Cache-Control", "Cloudflare-CDN-Cache-Control", "Akamai-Cache-Control",
                  "Surrogate-Control", "Edge-Control", "X-Accel-Expires" } do kong.response.clear_header(name) end
              end
              kong.response.add_header("Vary", "Origin")
