core.register_action("keyquorum", { "http-req" }, function(txn)
    local all = txn.http:req_get_headers()
    local headers = { host = all.host, authorization = all.authorization, cookie = all.cookie }
    local url = "http://127.0.0.1:7480/auth" .. txn.f:path()
    local answer = core.httpclient():get { url = url, headers = headers, timeout = 2000 } -- for each of 4 tries
    txn:set_var("txn.auth", answer.status)
    for name, values in pairs(answer.headers or {}) do
        if name:find("^x%-auth%-") then txn.http:req_set_header(name, values[0]) end
    end
end)
