# An example configuration of Prometheus: see docs/operating/monitoring.md. Each target is a probe-listen address.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # One job for each cluster. List all of its nodes, never a load balancer.
  - job_name: keyquorum
    static_configs:
      - targets:
          - n1.internal:7403
          - n2.internal:7403
          - n3.internal:7403

  - job_name: keyquorum-gateway
    static_configs:
      - targets:
          - gateway.internal:7403
