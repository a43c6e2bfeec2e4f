# Cases for `promtool test rules`. Samples are one minute apart.
rule_files: [synod.rules.yml]
tests:
  - name: repeated crashes alert, but not one crash or a counter reset
    interval: 1m
    input_series:
      - { series: 'synod_service_restarts_total{app="shop",service="web"}', values: 0+1x10 10x20 }
      - { series: 'synod_service_restarts_total{app="shop",service="once"}', values: 0x4 1x25 }
      - { series: 'synod_service_restarts_total{app="shop",service="reset"}', values: 9x4 0x25 }
    alert_rule_test:
      - alertname: SynodCrashLoop
        eval_time: 10m
        exp_alerts:
          - exp_labels: { app: shop, service: web, severity: critical }
            exp_annotations:
              summary: shop/web keeps failing
              description: Run `synod why shop/web`
      - { alertname: SynodCrashLoop, eval_time: 25m, exp_alerts: [] }

  - name: lasting errors alert, but not a low rate, a burst or an idle service
    interval: 1m
    input_series:
      - { series: 'synod_service_requests_total{app="shop",service="web"}', values: 0+100x30 }
      - { series: 'synod_service_request_errors_total{app="shop",service="web"}', values: 0+10x10 100x20 }
      - { series: 'synod_service_requests_total{app="shop",service="low"}', values: 0+100x30 }
      - { series: 'synod_service_request_errors_total{app="shop",service="low"}', values: 0+4x30 }
      - { series: 'synod_service_requests_total{app="shop",service="burst"}', values: 0+100x30 }
      - { series: 'synod_service_request_errors_total{app="shop",service="burst"}', values: 0x7 90x22 }
      - { series: 'synod_service_requests_total{app="shop",service="idle"}', values: 0x30 }
      - { series: 'synod_service_request_errors_total{app="shop",service="idle"}', values: 0x30 }
    alert_rule_test:
      - alertname: SynodErrorRate
        eval_time: 10m
        exp_alerts:
          - exp_labels: { app: shop, service: web, severity: critical }
            exp_annotations:
              summary: shop/web fails 10% of its requests
              description: Run `synod why shop/web`
      - { alertname: SynodErrorRate, eval_time: 25m, exp_alerts: [] }

  - name: a blocked subscription alerts, but not one failed attempt
    interval: 1m
    input_series:
      - { series: 'synod_subscription_blocked{app="shop",subscription="mail"}', values: 1 1 1 0 }
      - { series: 'synod_subscription_blocked{app="shop",subscription="once"}', values: 0 0 1 0 }
    alert_rule_test:
      - alertname: SynodSubscriptionBlocked
        eval_time: 2m
        exp_alerts:
          - exp_labels: { app: shop, subscription: mail, severity: warning }
            exp_annotations:
              summary: subscription shop/mail is blocked
              description: Run `synod why shop`
      - { alertname: SynodSubscriptionBlocked, eval_time: 3m, exp_alerts: [] }

  - name: stuck sagas alert once per app
    interval: 1m
    input_series:
      - { series: 'synod_sagas_stuck{app="shop"}', values: 1 2 5 0 }
      - { series: 'synod_sagas_stuck{app="bank"}', values: 0 0 1 0 }
    alert_rule_test:
      - alertname: SynodSagaStuck
        eval_time: 2m
        exp_alerts:
          - exp_labels: { app: shop, severity: warning }
            exp_annotations:
              summary: shop has stuck sagas
              description: Run `synod why shop`
      - { alertname: SynodSagaStuck, eval_time: 3m, exp_alerts: [] }

  - name: a halted rollout alerts until it ends
    interval: 1m
    input_series:
      - { series: 'synod_rollout_halted{app="shop",service="web"}', values: 1x2 0 }
      - { series: 'synod_rollout_halted{app="shop",service="api"}', values: 0x3 }
    alert_rule_test:
      - alertname: SynodRolloutHalted
        eval_time: 2m
        exp_alerts:
          - exp_labels: { app: shop, service: web, severity: warning }
            exp_annotations:
              summary: shop/web has a halted rollout
              description: Run `synod why shop/web`
      - { alertname: SynodRolloutHalted, eval_time: 3m, exp_alerts: [] }

  - name: a failed, expiring or missing certificate alerts once
    interval: 1m
    input_series:
      - { series: 'synod_gateway_certificate_failed{app="shop",host="failed"}', values: 1x2 0 }
      - { series: 'synod_gateway_certificate_expiry_timestamp_seconds{app="shop",host="failed"}', values: 864000x3 }
      - { series: 'synod_gateway_certificate_failed{app="shop",host="expiring"}', values: 0x3 }
      - { series: 'synod_gateway_certificate_expiry_timestamp_seconds{app="shop",host="expiring"}', values: 86400x2 864000 }
      - { series: 'synod_gateway_certificate_failed{app="shop",host="missing"}', values: 1x2 0 }
      - { series: 'synod_gateway_certificate_expiry_timestamp_seconds{app="shop",host="missing"}', values: 0x2 864000 }
      - { series: 'synod_gateway_certificate_failed{app="shop",host="valid"}', values: 0x3 }
      - { series: 'synod_gateway_certificate_expiry_timestamp_seconds{app="shop",host="valid"}', values: 864000x3 }
    alert_rule_test:
      - alertname: SynodCertificate
        eval_time: 2m
        exp_alerts:
          - exp_labels: { app: shop, host: failed, severity: warning }
            exp_annotations:
              summary: the certificate of failed needs attention
              description: It is missing or about to expire, or its renewal failed. Run `synod why shop`
          - exp_labels: { app: shop, host: expiring, severity: warning }
            exp_annotations:
              summary: the certificate of expiring needs attention
              description: It is missing or about to expire, or its renewal failed. Run `synod why shop`
          - exp_labels: { app: shop, host: missing, severity: warning }
            exp_annotations:
              summary: the certificate of missing needs attention
              description: It is missing or about to expire, or its renewal failed. Run `synod why shop`
      - { alertname: SynodCertificate, eval_time: 3m, exp_alerts: [] }

  - name: a disk alerts only below both thresholds
    interval: 1m
    input_series:
      - { series: 'synod_disk_available_bytes{instance="full"}', values: 104857600x2 5e9 }
      - { series: 'synod_disk_size_bytes{instance="full"}', values: 1e10x3 }
      - { series: 'synod_disk_available_bytes{instance="small"}', values: 4e8x3 }
      - { series: 'synod_disk_size_bytes{instance="small"}', values: 1e9x3 }
      - { series: 'synod_disk_available_bytes{instance="large"}', values: 1e10x3 }
      - { series: 'synod_disk_size_bytes{instance="large"}', values: 1e12x3 }
    alert_rule_test:
      - alertname: SynodDiskFull
        eval_time: 2m
        exp_alerts:
          - exp_labels: { instance: full, severity: critical }
            exp_annotations:
              summary: the disk of Synod's data directory has 100MiB free
              description: Free disk space
      - { alertname: SynodDiskFull, eval_time: 3m, exp_alerts: [] }
