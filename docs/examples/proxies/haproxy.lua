-- Save as /etc/haproxy/haproxy.lua. It asks the gateway, and leaves the result in variables for haproxy.cfg.
local variables = {
    ["x-auth-user"] = "txn.user",
    ["set-cookie"] = "txn.cookie",
    ["keyquorum-cookie"] = "txn.access",
    ["keyquorum-refresh-cookie"] = "txn.refresh",
    ["www-authenticate"] = "txn.challenge",
    ["location"] = "txn.location",
    ["retry-after"] = "txn.retry",
    ["access-control-allow-origin"] = "txn.origin",
}

core.register_action("keyquorum", { "http-req" }, function(txn)
    txn:set_var("txn.asked", core.now().sec)
    local request = txn.http:req_get_headers()
    local response = core.httpclient():get {
        url = "http://127.0.0.1:7480/auth",
        timeout = 15000, -- longer than the gateway waits for the cluster; HAProxy makes up to 4 attempts
        headers = {
            authorization = request.authorization,
            cookie = request.cookie,
            origin = request.origin,
            ["x-http-method-override"] = request["x-http-method-override"],
            ["x-http-method"] = request["x-http-method"],
            ["x-method-override"] = request["x-method-override"],
            ["sec-websocket-version"] = request["sec-websocket-version"],
            ["secure-session-skipped"] = request["secure-session-skipped"],
            ["x-forwarded-method"] = { txn.sf:method() },
            ["x-forwarded-host"] = request.host,
            ["x-forwarded-uri"] = { txn.sf:pathq() },
        },
    }
    for name, values in pairs(response.headers or {}) do
        if name:find("^x%-auth%-") then txn.http:req_set_header(name, values[0]) end
        if variables[name] then txn:set_var(variables[name], values[0]) end
    end
    txn:set_var("txn.auth", response.status)
end)

-- Refreshed cookies are left out after 100 seconds, and if the application logs a user in or out.
core.register_action("keyquorum_cookies", { "http-res" }, function(txn)
    if core.now().sec - txn:get_var("txn.asked") >= 100 then return end
    local access, refresh = txn:get_var("txn.access"), txn:get_var("txn.refresh")
    local name = access:match("^[^=]*")
    local ours = { [name] = true, [name .. "-refresh"] = true, [name:gsub("%-session$", "-refresh")] = true }
    for _, own in pairs(txn.http:res_get_headers()["set-cookie"] or {}) do
        if ours[own:match("^[^=]*")] then return end
    end
    txn.http:res_add_header("Set-Cookie", access)
    if refresh then txn.http:res_add_header("Set-Cookie", refresh) end
end)
