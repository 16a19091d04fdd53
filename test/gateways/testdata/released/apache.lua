local socket = require "socket"
local gateway -- the connection, which the thread keeps

-- ask returns the status and the header fields of the answer.
local function ask(request)
    gateway = gateway or assert(socket.connect("127.0.0.1", 7480))
    gateway:settimeout(5)
    assert(gateway:send(request))
    local status = assert(gateway:receive()):match("^HTTP/1.1 (%d+)")
    local answer, line = {}, assert(gateway:receive())
    while line ~= "" do
        local name, value = line:match("^([^:]+): *(.*)$")
        answer[name:lower()] = value
        line = assert(gateway:receive())
    end
    return tonumber(status), answer
end

function guard(r)
    for name in pairs(r:headers_in_table()) do
        if name:find("_") or name:lower():find("^x%Wauth%W") then r.headers_in[name] = nil end
    end
    r.headers_in["Forwarded"], r.headers_in["X-Forwarded-Host"] = nil -- Apache adds its own
    -- Apache removes the headers that are named there.
    if (r.headers_in["Connection"] or ""):lower():find("x%Wauth") then return 400 end
    if r.uri == "/login" then return apache2.OK end
    local request = "HEAD /auth" .. r.unparsed_uri:gsub("^%a+://[^/?]*", "") .. " HTTP/1.1\r\n"
    for _, name in ipairs { "Host", "Authorization", "Cookie" } do
        if r.headers_in[name] then request = request .. name .. ": " .. r.headers_in[name] .. "\r\n" end
    end
    for _ = 1, 2 do -- the gateway may have closed the connection
        local ok, status, answer = pcall(ask, request .. "\r\n")
        if ok then
            r.err_headers_out["WWW-Authenticate"] = answer["www-authenticate"]
            for name, value in pairs(answer) do
                if name:find("^x%-auth%-") then r.headers_in[name] = value end
            end
            return status == 200 and apache2.OK or status
        end
        gateway = nil
    end
    return 503
end
