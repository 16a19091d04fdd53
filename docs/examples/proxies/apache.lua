-- Save as /etc/apache2/apache.lua. apache.conf calls guard for each request.
local socket = require "socket"
local gateway -- each thread keeps its connection

local forwarded = {
    "Authorization", "Cookie", "Origin", "Access-Control-Request-Method", "Access-Control-Request-Headers",
    "X-HTTP-Method-Override", "X-HTTP-Method", "X-Method-Override", "Upgrade", "Secure-Session-Skipped",
}

-- exchange sends a request, and returns the status and the headers of the response.
local function exchange(request)
    gateway = gateway or assert(socket.connect("127.0.0.1", 7480))
    gateway:settimeout(15) -- longer than the gateway waits for the cluster
    assert(gateway:send(request))
    local status = assert(assert(gateway:receive()):match("^HTTP/1.1 (%d+)"))
    local headers, line = {}, assert(gateway:receive())
    while line ~= "" do
        local name, value = line:match("^([^:]+): *(.*)$")
        headers[name:lower()] = value
        line = assert(gateway:receive())
    end
    local length = tonumber(headers["content-length"]) or 0
    if length > 0 then assert(gateway:receive(length)) end
    return tonumber(status), headers
end

-- ask describes the client's request to an endpoint of the gateway.
local function ask(r, endpoint)
    local lines = {
        endpoint .. " HTTP/1.1",
        "Host: localhost",
        "X-Forwarded-Method: " .. r.method,
        "X-Forwarded-Host: " .. (r.headers_in["Host"] or r.server_name),
        "X-Forwarded-Uri: " .. r.unparsed_uri:gsub("^%a+://[^/?]*", ""),
    }
    for _, name in ipairs(forwarded) do
        if r.headers_in[name] then table.insert(lines, name .. ": " .. r.headers_in[name]) end
    end
    for _ = 1, 2 do -- the gateway may have closed the connection
        local ok, status, headers = pcall(exchange, table.concat(lines, "\r\n") .. "\r\n\r\n")
        if ok then return status, headers end
        gateway = nil
        if status:find("timeout$") then break end
    end
    return 503, {}
end

function guard(r)
    local request, response = r.headers_in, r.err_headers_out
    for name in pairs(r:headers_in_table()) do -- some applications read X_Auth_User as X-Auth-User
        if name:find("[^%w-]") or name:lower():find("^keyquorum%-") then request[name] = nil end
    end
    request["Forwarded"], request["X-Forwarded-Host"], request["X-Forwarded-For"] = nil -- Apache would append
    request["X-Original-URL"], request["X-Rewrite-URL"] = nil -- some frameworks obey these two instead of the path
    request["X-Forwarded-Proto"] = r.is_https and "https" or "http"
    -- Apache removes the headers named there.
    if (request["Connection"] or ""):lower():find("x%-") then return 400 end

    local preflight = r.method == "OPTIONS" and request["Origin"] and request["Access-Control-Request-Method"]
    -- apache.conf sends these requests to the gateway, not to the application.
    if not preflight and r.filename:find("^proxy:http://[^/]*:7480/_keyquorum/device/") then return apache2.OK end
    local status, headers = ask(r, preflight and "OPTIONS /cors" or "GET /auth")
    for name, value in pairs(headers) do
        if name:find("^x%-auth%-") then request[name] = value end
        if name:find("^access%-control%-") then response[name], r.subprocess_env["CORS"] = value, "1" end
    end
    if headers["x-auth-user"] ~= "" or status ~= 200 then
        response["Cache-Control"], r.subprocess_env["KQ_PRIVATE"] = "no-store", "1"
    end
    if preflight or status ~= 200 then
        response["WWW-Authenticate"], response["Set-Cookie"] = headers["www-authenticate"], headers["set-cookie"]
        response["Retry-After"], response["Location"] = headers["retry-after"], headers["location"]
        return status
    end
    if headers["keyquorum-cookie"] then -- the application gets it too, so that it need not refresh again
        request["Cookie"] = headers["keyquorum-cookie"]:match("^[^;]*") .. "; " .. request["Cookie"]
    end
    r.subprocess_env["KQ_ACCESS"] = headers["keyquorum-cookie"]
    r.subprocess_env["KQ_REFRESH"] = headers["keyquorum-refresh-cookie"]
    return apache2.OK
end
