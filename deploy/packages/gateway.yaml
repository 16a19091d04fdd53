# The settings of keyquorum-gateway.service. "keyquorum help gateway" lists them all.
listen: 127.0.0.1:7480
addr: [127.0.0.1:7400]
tls-ca: /etc/keyquorum-gateway/ca.crt
# An API token with the roles verifier and refresher.
api-token-file: /etc/keyquorum-gateway/api-token
refresh: true
# Without rules, every path needs a valid token.
#rules: [/etc/keyquorum-gateway/rules.yaml]
#url-from: x-forwarded-uri
#method-from: x-forwarded-method
