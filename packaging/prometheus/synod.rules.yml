# Prometheus alerts on Synod's /metrics; see docs/operate/alerts.md.
# Test changes with `promtool test rules synod.rules.test.yml`.
groups:
  - name: synod
    rules:
      - alert: SynodCrashLoop
        expr: increase(synod_service_restarts_total[10m]) >= 3
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.service }} keeps failing"
          description: Run `synod why {{ $labels.app }}/{{ $labels.service }}`

      # Errors must appear in three scrapes, so that one short burst raises no alert.
      - alert: SynodErrorRate
        expr: >-
          rate(synod_service_request_errors_total[5m]) / rate(synod_service_requests_total[5m]) >= 0.05
          and changes(synod_service_request_errors_total[5m]) >= 3
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.service }} fails {{ $value | humanizePercentage }} of its requests"
          description: Run `synod why {{ $labels.app }}/{{ $labels.service }}`

      - alert: SynodSubscriptionBlocked
        expr: synod_subscription_blocked == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: subscription {{ $labels.app }}/{{ $labels.subscription }} is blocked
          description: Run `synod why {{ $labels.app }}`

      - alert: SynodRolloutHalted
        expr: synod_rollout_halted > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.app }}/{{ $labels.service }} has a halted rollout"
          description: Run `synod why {{ $labels.app }}/{{ $labels.service }}`

      - alert: SynodSagaStuck
        expr: synod_sagas_stuck > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.app }} has stuck sagas"
          description: Run `synod why {{ $labels.app }}`

      # The expiry is 0 without a usable certificate. Synod renews with a third of the lifetime left, so lower the
      # seven days if your certificates last less than three weeks.
      - alert: SynodCertificate
        expr: >-
          synod_gateway_certificate_failed == 1
          or synod_gateway_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: the certificate of {{ $labels.host }} needs attention
          description: It is missing or about to expire, or its renewal failed. Run `synod why {{ $labels.app }}`

      - alert: SynodDiskFull
        expr: >-
          synod_disk_available_bytes < 512 * 1024 * 1024
          and synod_disk_available_bytes < synod_disk_size_bytes / 10
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: the disk of Synod's data directory has {{ $value | humanize1024 }}B free
          description: Free disk space
