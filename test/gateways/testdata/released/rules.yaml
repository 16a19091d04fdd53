rules:
  - path: /admin
    claims: {role: admin}
    headers: {X-Auth-Plan: plan}
