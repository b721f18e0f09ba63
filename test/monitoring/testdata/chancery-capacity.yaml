# Cases for `promtool test rules`. rules_test.go writes this file's rule group, as the chart renders it, to alerts.yaml.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
- name: a server fills up
  interval: 1m
  input_series:
  - {series: 'chancery_capacity_used{instance="s0", name="agents"}', values: 13999x20 14000x20 19000x20}
  - {series: 'chancery_capacity_limit{instance="s0", name="agents"}', values: 20000x70}
  alert_rule_test:
  - {alertname: ChanceryLimitNear, eval_time: 20m}
  - alertname: ChanceryLimitNear
    eval_time: 40m
    exp_alerts:
    - exp_labels: {instance: s0, name: agents, severity: warning}
      exp_annotations:
        summary: s0 uses 70% of its limit agents.
        runbook_url: http://docs.test/alerts#chancerylimitnear
  - {alertname: ChanceryLimitReached, eval_time: 40m}
  - alertname: ChanceryLimitReached
    eval_time: 45m
    exp_alerts:
    - exp_labels: {instance: s0, name: agents, severity: critical}
      exp_annotations:
        summary: s0 uses 95% of its limit agents.
        runbook_url: http://docs.test/alerts#chancerylimitreached
  - {alertname: ChanceryLimitNear, eval_time: 60m}
- name: an agent has a short peak
  interval: 1m
  input_series:
  - {series: 'chancery_capacity_used{instance="a0", name="memory_bytes"}', values: 1e8x10 2e8x4 1e8x20}
  - {series: 'chancery_capacity_limit{instance="a0", name="memory_bytes"}', values: 2.5e8x40}
  alert_rule_test:
  - {alertname: ChanceryLimitNear, eval_time: 15m}
  - {alertname: ChanceryLimitNear, eval_time: 25m}
  - {alertname: ChanceryLimitReached, eval_time: 15m}
- name: a limit is exceeded
  interval: 1m
  input_series:
  - {series: 'chancery_capacity_used{instance="s0", name="log_bytes"}', values: 15x10}
  - {series: 'chancery_capacity_limit{instance="s0", name="log_bytes"}', values: 10x10}
  alert_rule_test:
  - alertname: ChanceryLimitReached
    eval_time: 5m
    exp_alerts:
    - exp_labels: {instance: s0, name: log_bytes, severity: critical}
      exp_annotations:
        summary: s0 uses 150% of its limit log_bytes.
        runbook_url: http://docs.test/alerts#chancerylimitreached
