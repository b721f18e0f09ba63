# Cases for `promtool test rules` with all groups, which rules_test.go writes to all.yaml. One cause fires one alert.
rule_files: [all.yaml]
evaluation_interval: 1m
tests:
- name: the parent is lost
  interval: 1m
  input_series:
  - {series: 'chancery_ca_parent_up{job="chancery-server", instance="s0", parent="chancery"}', values: 1x4 0x20}
  - series: 'chancery_findings{job="chancery-server", instance="s0", code="parent.unfollowed", severity="warning"}'
    values: _x6 1x20
  promql_expr_test:
  - expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing", alertname!~".+Absent"}[20m]))
    eval_time: 20m
    exp_samples: [{labels: '{alertname="ChanceryParentLost"}', value: 1}]
- name: the store fails
  interval: 1m
  input_series:
  - {series: 'chancery_ca_store_failing{job="chancery-server", instance="s0"}', values: 1x20}
  - series: 'chancery_findings{job="chancery-server", instance="s0", code="store.down", severity="warning"}'
    values: 1x4 stale
  - series: 'chancery_findings{job="chancery-server", instance="s0", code="store.down", severity="critical"}'
    values: _x5 1x15
  promql_expr_test:
  - expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing", alertname!~".+Absent"}[20m]))
    eval_time: 20m
    exp_samples: [{labels: '{alertname="ChanceryStoreUnavailable"}', value: 1}]
- name: a server is unready, whose alert waits longer
  interval: 1m
  input_series:
  - {series: 'chancery_server_ready{job="chancery-server", instance="s0"}', values: 0x20}
  - {series: 'chancery_server_ready{job="chancery-server", instance="s1"}', values: 1x20}
  - series: 'chancery_findings{job="chancery-server", instance="s0", code="server.not-ready", severity="critical"}'
    values: 1x20
  promql_expr_test:
  - expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing", alertname!~".+Absent"}[20m]))
    eval_time: 20m
    exp_samples: [{labels: '{alertname="ChanceryServerNotReady"}', value: 1}]
- name: a finding has no specific alert
  interval: 1m
  input_series:
  - series: 'chancery_findings{job="chancery-server", instance="s0", code="downstream.lagging", severity="critical"}'
    values: 1x20
  - series: 'chancery_findings{job="chancery-server", instance="s1", code="downstream.lagging", severity="critical"}'
    values: 1x20
  promql_expr_test:
  - expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing", alertname!~".+Absent"}[20m]))
    eval_time: 20m
    exp_samples: [{labels: '{alertname="ChanceryFinding"}', value: 1}]
- name: workloads are overdue
  interval: 1m
  input_series:
  - {series: 'chancery_server_workloads{job="chancery-server", instance="s0", state="overdue"}', values: 2x10}
  - {series: 'chancery_server_workloads{job="chancery-server", instance="s1", state="overdue"}', values: 2x10}
  - series: 'chancery_findings{job="chancery-server", instance="s0", code="workload.stale", severity="warning"}'
    values: 1x10
  - series: 'chancery_findings{job="chancery-agent", instance="a0", code="agent.undelivered", severity="warning"}'
    values: 1x10
  promql_expr_test:
  - expr: count by (alertname, severity) (count_over_time(ALERTS{alertstate="firing", alertname!~".+Absent"}[10m]))
    eval_time: 10m
    exp_samples:
    - {labels: '{alertname="ChanceryWorkloadsStale", severity="warning"}', value: 1}
- name: workloads are invalid
  interval: 1m
  input_series:
  - {series: 'chancery_server_workloads{job="chancery-server", instance="s0", state="invalid"}', values: 2x10}
  - series: 'chancery_findings{job="chancery-server", instance="s0", code="workload.stale", severity="critical"}'
    values: 1x10
  - series: 'chancery_findings{job="chancery-server", instance="s0", code="agent.undelivered", severity="critical"}'
    values: 1x10
  - series: 'chancery_findings{job="chancery-agent", instance="a0", code="agent.undelivered", severity="critical"}'
    values: 1x10
  promql_expr_test:
  - expr: count by (alertname, severity) (count_over_time(ALERTS{alertstate="firing", alertname!~".+Absent"}[10m]))
    eval_time: 10m
    exp_samples:
    - {labels: '{alertname="ChanceryWorkloadsStale", severity="critical"}', value: 1}
- name: overdue workloads do not hide that an agent has lost its socket
  interval: 1m
  input_series:
  - {series: 'chancery_server_workloads{job="chancery-server", instance="s0", state="overdue"}', values: 2x10}
  - series: 'chancery_findings{job="chancery-server", instance="s0", code="agent.undelivered", severity="critical"}'
    values: 1x10
  promql_expr_test:
  - expr: count by (alertname, severity) (count_over_time(ALERTS{alertstate="firing", alertname!~".+Absent"}[10m]))
    eval_time: 10m
    exp_samples:
    - {labels: '{alertname="ChanceryWorkloadsStale", severity="warning"}', value: 1}
    - {labels: '{alertname="ChanceryFinding", severity="critical"}', value: 1}
- name: a server has only the finding
  interval: 1m
  input_series:
  - series: 'chancery_findings{job="chancery-server", instance="s0", code="agent.undelivered", severity="critical"}'
    values: 1x10
  promql_expr_test:
  - expr: count by (alertname, severity) (count_over_time(ALERTS{alertstate="firing", alertname!~".+Absent"}[10m]))
    eval_time: 10m
    exp_samples:
    - {labels: '{alertname="ChanceryFinding", severity="critical"}', value: 1}
