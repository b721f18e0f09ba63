# Cases for `promtool test rules`. rules_test.go writes this file's rule group, as the chart renders it, to alerts.yaml.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
- name: Prometheus's clock is 100 s behind, and then one server's jumps
  interval: 1m
  input_series:
  - {series: 'chancery_server_time_seconds{job="chancery-server", instance="s0"}', values: 100+60x60}
  - {series: 'chancery_server_time_seconds{job="chancery-server", instance="s1"}', values: 100+60x60}
  - {series: 'chancery_server_time_seconds{job="chancery-server", instance="s2"}', values: 102+60x29 1930+60x30}
  - {series: 'chancery_agent_time_seconds{job="chancery-agent", instance="a0"}', values: 99+60x60}
  alert_rule_test:
  - {alertname: ChanceryReplicaClockSkew, eval_time: 29m}
  - alertname: ChanceryReplicaClockSkew
    eval_time: 50m
    exp_alerts:
    - exp_labels: {job: chancery-server, severity: warning}
      exp_annotations:
        summary: The clocks of the servers differ by 30s.
        runbook_url: http://docs.test/alerts#chanceryreplicaclockskew
  - {alertname: ChanceryAgentClockSkew, eval_time: 50m}
- name: an agent's clock falls behind
  interval: 1m
  input_series:
  - {series: 'chancery_server_time_seconds{job="chancery-server", instance="s0"}', values: 100+60x60}
  - {series: 'chancery_agent_time_seconds{job="chancery-agent", instance="a0"}', values: 98+60x29 1880+60x30}
  alert_rule_test:
  - {alertname: ChanceryAgentClockSkew, eval_time: 29m}
  - alertname: ChanceryAgentClockSkew
    eval_time: 50m
    exp_alerts:
    - exp_labels: {job: chancery-agent, instance: a0, severity: warning}
      exp_annotations:
        summary: The clock of agent a0 differs from the servers' by 20s.
        runbook_url: http://docs.test/alerts#chanceryagentclockskew
- name: the API server's clock is ahead
  interval: 1m
  input_series:
  - series: 'chancery_kube_clock_offset_seconds{job="chancery-server", instance="s0", api_server="api"}'
    values: 1.5x30 -40x40
  alert_rule_test:
  - {alertname: ChanceryAPIServerClockSkew, eval_time: 30m}
  - alertname: ChanceryAPIServerClockSkew
    eval_time: 70m
    exp_alerts:
    - exp_labels: {job: chancery-server, instance: s0, api_server: api, severity: warning}
      exp_annotations:
        summary: The clock of server s0 differs from the API server's by 40s.
        runbook_url: http://docs.test/alerts#chanceryapiserverclockskew
