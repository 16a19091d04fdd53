# Alerting rules for Prometheus: see docs/MONITORING.md. The tests are in test/monitoring.
# A cluster is one job, in one Kubernetes namespace if there is such a label.
groups:
  - name: keyquorum-availability
    rules:
      - alert: KeyquorumNoLeader
        expr: |
          count by (namespace, job) (up{job=~".*keyquorum.*", job!~".*gateway.*"})
          unless on (namespace, job) keyquorum_raft_leading == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Cluster {{ $labels.job }} has no leader.
          description: Logins, logouts and verification fail. Run "keyquorum status".
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#no-leader

      - alert: KeyquorumNotScraped
        expr: absent(up{job=~".*keyquorum.*", job!~".*gateway.*"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Prometheus knows no Keyquorum node.
          description: Check that the nodes exist, and that the name of their job contains "keyquorum".
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#a-majority-is-gone

      - alert: KeyquorumNodeDown
        expr: up{job=~".*keyquorum.*", job!~".*gateway.*"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} does not respond to Prometheus.
          description: Start it again, or check its probe-listen address.
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#a-node-is-gone

      - alert: KeyquorumNodeMissing
        expr: |
          count by (namespace, job) (up{job=~".*keyquorum.*", job!~".*gateway.*"})
          < max by (namespace, job) (keyquorum_voters)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Cluster {{ $labels.job }} has more voters than Prometheus has targets.
          description: A node has left service discovery, or was never listed. Run "keyquorum status".
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#a-node-is-gone

      - alert: KeyquorumTooFewVoters
        expr: max by (namespace, job) (keyquorum_voters) < 3
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Cluster {{ $labels.job }} has fewer than three voters.
          description: It cannot survive the loss of one. Start or add nodes.
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#a-node-is-gone

      - alert: KeyquorumNodeNotReady
        expr: keyquorum_ready == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} is not ready.
          description: Its /readyz says why.
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#status

      # A follower that is not ready has its own warning: clients use the other nodes.
      - alert: KeyquorumWritesRefused
        expr: keyquorum_writes_refused == 1 unless (keyquorum_ready == 0 and keyquorum_raft_leading == 0)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} refuses some or all writes.
          description: Run "keyquorum status" to see why.
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#status

      # 4 s suits the default max-staleness of 5 s.
      - alert: KeyquorumNodeStale
        expr: keyquorum_staleness_seconds > 4 or keyquorum_staleness_seconds < 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} cannot confirm that its state is current.
          description: It refuses to verify tokens beyond max-staleness. Check its connection to the leader.
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#no-leader

      - alert: KeyquorumNodeCatchingUp
        expr: keyquorum_raft_catching_up == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} has been catching up for ten minutes.
          description: Its network or disk is too slow.
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#a-node-is-gone

      - alert: KeyquorumStatusWarnings
        expr: keyquorum_warnings > 0
        for: 1m
        labels: {severity: info}
        annotations:
          summary: Node {{ $labels.instance }} has warnings.
          description: Run "keyquorum status" to list them.
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#status

  - name: keyquorum-requests
    rules:
      # A client that is refused a call stream continues with single requests.
      - alert: KeyquorumOverloaded
        expr: sum without (kind) (rate(keyquorum_rpc_overloaded_total{kind!="stream"}[5m])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} refuses requests because of its limits.
          description: Reduce the load, or add capacity.
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#a-node-is-overloaded

      # "for" exceeds the window, so that the failures during one election do not alert.
      - alert: KeyquorumRequestsFailing
        expr: |
          sum without (procedure, code) (
            rate(keyquorum_rpc_requests_total{code=~"unavailable|unknown|internal"}[5m])
          ) > 0
        for: 6m
        labels: {severity: warning}
        annotations:
          summary: Requests keep failing at node {{ $labels.instance }}.
          description: Run "keyquorum status", and read the log of the node.
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#status

      # The label waited_for is "node" or "client".
      - alert: KeyquorumSlowLogouts
        expr: increase(keyquorum_slow_revocations_total[10m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Logouts in {{ $labels.job }} waited for a {{ $labels.waited_for }}.
          description: >-
            A client is a Go client or a gateway. The log of {{ $labels.instance }} names it in "a revocation was
            slow".
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#log-outs-are-slow

      - alert: KeyquorumTooManySessions
        expr: rate(keyquorum_sessions_surplus_total[5m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Sessions in {{ $labels.job }} end because their users have too many.
          description: An application starts more than sessions-per-user. The audit log names the users.
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#everybody-has-to-log-in-again

  - name: keyquorum-clocks-and-disks
    rules:
      # A node that has yet to join does not know the time either.
      - alert: KeyquorumClocksWrong
        expr: |
          (keyquorum_clock_known == 0 unless (keyquorum_ready == 0 and keyquorum_raft_leading == 0))
          or keyquorum_log_ahead_seconds > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} has no valid time to issue tokens with.
          description: The clocks disagree, or were ahead. Run "keyquorum status".
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#the-clocks-were-wrong

      - alert: KeyquorumClockOffset
        expr: max by (namespace, job, voter) (abs(keyquorum_clock_offset_seconds)) > 0.25
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The clock of {{ $labels.voter }} is off by {{ $value | humanizeDuration }}.
          description: Check NTP. No token is issued unless a majority agrees within 500 ms.
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#the-clocks-were-wrong

      - alert: KeyquorumDiskLow
        expr: keyquorum_disk_low == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} is almost full.
          description: Free some space, or set a retention for audit files.
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#a-disk-is-full-or-gone

      - alert: KeyquorumDiskSlow
        expr: histogram_quantile(0.99, sum without (operation) (rate(keyquorum_store_write_seconds_bucket[5m]))) > 0.1
        for: 6m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} is slow.
          description: One write in a hundred takes over 100 ms. Logins and logouts wait for the disks of a majority.
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#what-a-node-needs

      - alert: KeyquorumAuditIncomplete
        expr: keyquorum_audit_failing == 1 or keyquorum_audit_missing > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} cannot write its audit file, or lacks records.
          description: Check its disk and its log, and see docs/AUDIT.md.
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#a-disk-is-full-or-gone

  - name: keyquorum-credentials
    rules:
      - alert: KeyquorumCertificateExpiring
        expr: keyquorum_certificates_expiring > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A certificate of {{ $labels.instance }}, its CA or a client expires soon.
          description: Renew the one that "keyquorum status" names.
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#a-certificate-has-expired

      - alert: KeyquorumAPITokenExpiring
        expr: max by (namespace, job) (keyquorum_api_tokens_expiring) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: An API token of {{ $labels.job }} expires soon.
          description: Replace the one that "keyquorum status" names.
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#status

      - alert: KeyquorumKeyringUnusable
        expr: keyquorum_keyring_refused == 1 or keyquorum_keyring_provider_up == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} cannot reload its keyring.
          description: Do not restart it, as it may not start again. Repair the keyring or its provider first.
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#the-keyring

      - alert: KeyquorumMasterKeyRotationStuck
        expr: max by (namespace, job) (keyquorum_keys_to_rewrap) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The master key rotation of {{ $labels.job }} has not finished in an hour.
          description: Run "keyquorum keyring" to see what it waits for.
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#rotating-the-master-key

      - alert: KeyquorumCallersRefused
        expr: rate(keyquorum_refused_total[5m]) > 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} refuses many callers ({{ $labels.kind }}).
          description: Their credentials are wrong or expired, or this is an attack. The log has an address.
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#a-certificate-has-expired

      - alert: KeyquorumForgedTokens
        expr: sum by (namespace, job) (rate(keyquorum_verdicts_total{reason="SIGNATURE_INVALID"}[5m])) > 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Cluster {{ $labels.job }} sees many tokens with a wrong signature.
          description: >-
            They are refused. Somebody may be altering a stolen token: check the logs of your applications.
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#a-credential-leaked

  - name: keyquorum-gateways
    rules:
      - alert: KeyquorumGatewayDown
        expr: up{job=~".*keyquorum.*gateway.*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Gateway {{ $labels.instance }} does not respond to Prometheus.
          description: Its proxy cannot check requests without it. Start it again, or check its probe-listen address.
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#clients-gateways-and-leases

      - alert: KeyquorumGatewaysGone
        expr: >-
          group by (namespace, job) (last_over_time(up{job=~".*keyquorum.*gateway.*"}[1h]))
          unless group by (namespace, job) (up)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Prometheus no longer finds any gateway of {{ $labels.job }}.
          description: Start them again. If they were removed on purpose, this alert ends after an hour.
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#clients-gateways-and-leases

      - alert: KeyquorumGatewayCertificateExpiring
        expr: keyquorum_gateway_certificates_expiring > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The certificate of gateway {{ $labels.instance }}, or its CA, expires soon.
          description: Renew it. With cert-manager, check why that has not done so.
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#a-certificate-has-expired

      - alert: KeyquorumGatewayUnavailable
        expr: sum without (endpoint, status) (rate(keyquorum_gateway_requests_total{status="503"}[2m])) > 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: Gateway {{ $labels.instance }} keeps responding with 503.
          description: It cannot verify tokens. Its /readyz and its log say why.
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#clients-gateways-and-leases

      - alert: KeyquorumGatewayRulesStale
        expr: keyquorum_gateway_rules_stale == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Gateway {{ $labels.instance }} has refused a changed rule file.
          description: It uses the previous rules, and would not start again. Check the file with "keyquorum rules".
          runbook_url: https://github.com/keyquorum/keyquorum/blob/main/docs/OPERATIONS.md#clients-gateways-and-leases
