# Add this to APISIX's conf/config.yaml.
nginx_config:
  http:
    underscores_in_headers: "off" # some applications read X_Auth_User as X-Auth-User
  http_configuration_snippet: | # room for large tokens
    large_client_header_buffers 4 32k;
    proxy_buffer_size 32k;
    proxy_buffers 4 32k;
