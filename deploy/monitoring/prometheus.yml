# An example configuration for Prometheus: see docs/operating/monitoring.md.
# Each target is the probe-listen address of a node or a gateway.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # Use one job for each cluster, with "keyquorum" in its name. List every node, not a load balancer.
  - job_name: keyquorum
    static_configs:
      - targets:
          - n1.internal:7403
          - n2.internal:7403
          - n3.internal:7403

  # The name of a job of gateways must have "gateway" after "keyquorum".
  - job_name: keyquorum-gateway
    static_configs:
      - targets:
          - gateway.internal:7403
