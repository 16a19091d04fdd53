# Paths that no rule opens need a valid token. See docs/guides/gateway-rules.md.
rules:
  - path: /login
    exact: true
    access: public
  - path: /static
    access: public
  - path: /news
    access: optional # guests are welcome, and users are identified
  - path: /admin
    claims: {role: admin}
    headers: {X-Auth-Plan: plan}
