# Cases for `promtool test rules`. rules_test.go writes this file's rule group, as the chart renders it, to alerts.yaml.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
- name: agent_svids_kept_back_total rises once
  interval: 1m
  input_series:
  - series: 'chancery_agent_svids_kept_back_total{job="chancery-agent", instance="a0", reason="disk"}'
    values: 3x30 4x40
  - {series: 'process_start_time_seconds{job="chancery-agent", instance="a0"}', values: -3600x70}
  - series: 'chancery_agent_svids_kept_back_total{job="chancery-agent", instance="a0", reason="order"}'
    values: 0+1x70
  alert_rule_test:
  - {alertname: ChanceryAgentDiskFailing, eval_time: 5m}
  - {alertname: ChanceryAgentDiskFailing, eval_time: 30m}
  - alertname: ChanceryAgentDiskFailing
    eval_time: 32m
    exp_alerts:
    - exp_labels: {job: chancery-agent, instance: a0, severity: critical}
      exp_annotations:
        summary: Agent a0 withholds SVIDs because it cannot write to its disk.
        runbook_url: http://docs.test/alerts#chanceryagentdiskfailing
  - {alertname: ChanceryAgentDiskFailing, eval_time: 50m}
- name: agent_svids_kept_back_total rises before the first scrape
  interval: 1m
  input_series:
  - {series: 'chancery_agent_svids_kept_back_total{job="chancery-agent", instance="a0", reason="disk"}', values: 1x30}
  - {series: 'process_start_time_seconds{job="chancery-agent", instance="a0"}', values: -10x30}
  alert_rule_test:
  - alertname: ChanceryAgentDiskFailing
    eval_time: 2m
    exp_alerts:
    - exp_labels: {job: chancery-agent, instance: a0, severity: critical}
      exp_annotations:
        summary: Agent a0 withholds SVIDs because it cannot write to its disk.
        runbook_url: http://docs.test/alerts#chanceryagentdiskfailing
  - {alertname: ChanceryAgentDiskFailing, eval_time: 20m}
- name: a trend counts after the server's first hour
  interval: 1m
  input_series:
  - {series: 'chancery_server_disk_days_left{job="chancery-server", instance="s0"}', values: 2.5x100}
  - {series: 'chancery_server_time_seconds{job="chancery-server", instance="s0"}', values: 0+60x100}
  - {series: 'process_start_time_seconds{job="chancery-server", instance="s0"}', values: 0x100}
  - {series: 'chancery_server_disk_days_left{job="chancery-server", instance="s1"}', values: 8x100}
  - {series: 'chancery_server_time_seconds{job="chancery-server", instance="s1"}', values: 0+60x100}
  - {series: 'process_start_time_seconds{job="chancery-server", instance="s1"}', values: 0x100}
  alert_rule_test:
  - {alertname: ChanceryDiskFilling, eval_time: 60m}
  - alertname: ChanceryDiskFilling
    eval_time: 100m
    exp_alerts:
    - exp_labels: {job: chancery-server, instance: s0, severity: warning}
      exp_annotations:
        summary: A disk of server s0 will be full in 2.5 days.
        runbook_url: http://docs.test/alerts#chancerydiskfilling
- name: a large disk runs low
  interval: 1m
  input_series:
  - series: 'chancery_server_disk_available_bytes{job="chancery-server", instance="s0", path="/d"}'
    values: 2e9x30 1e9x40
  - {series: 'chancery_server_disk_size_bytes{job="chancery-server", instance="s0", path="/d"}', values: 1e12x70}
  alert_rule_test:
  - {alertname: ChanceryDiskLow, eval_time: 30m}
  - alertname: ChanceryDiskLow
    eval_time: 70m
    exp_alerts:
    - exp_labels: {job: chancery-server, instance: s0, path: /d, severity: warning}
      exp_annotations:
        summary: Server s0 is low on space or inodes in /d.
        runbook_url: http://docs.test/alerts#chancerydisklow
- name: a small disk runs low
  interval: 1m
  input_series:
  - series: 'chancery_server_disk_available_bytes{job="chancery-server", instance="s0", path="/d"}'
    values: 2e8x30 9e7x40
  - {series: 'chancery_server_disk_size_bytes{job="chancery-server", instance="s0", path="/d"}', values: 1e9x70}
  alert_rule_test:
  - {alertname: ChanceryDiskLow, eval_time: 30m}
  - alertname: ChanceryDiskLow
    eval_time: 70m
    exp_alerts:
    - exp_labels: {job: chancery-server, instance: s0, path: /d, severity: warning}
      exp_annotations:
        summary: Server s0 is low on space or inodes in /d.
        runbook_url: http://docs.test/alerts#chancerydisklow
- name: inodes run low
  interval: 1m
  input_series:
  - series: 'chancery_server_disk_inodes_free_ratio{job="chancery-server", instance="s0", path="/d"}'
    values: 0.5x30 0.01x40
  alert_rule_test:
  - {alertname: ChanceryDiskLow, eval_time: 30m}
  - alertname: ChanceryDiskLow
    eval_time: 70m
    exp_alerts:
    - exp_labels: {job: chancery-server, instance: s0, path: /d, severity: warning}
      exp_annotations:
        summary: Server s0 is low on space or inodes in /d.
        runbook_url: http://docs.test/alerts#chancerydisklow
- name: a disk is full
  interval: 1m
  input_series:
  - {series: 'chancery_server_disk_full{job="chancery-server", instance="s0", path="/d"}', values: 0x30 1x40}
  alert_rule_test:
  - {alertname: ChanceryDiskFull, eval_time: 30m}
  - alertname: ChanceryDiskFull
    eval_time: 70m
    exp_alerts:
    - exp_labels: {job: chancery-server, instance: s0, path: /d, severity: critical}
      exp_annotations:
        summary: Server s0 has no space or inodes left in /d.
        runbook_url: http://docs.test/alerts#chancerydiskfull
- name: inodes run out
  interval: 1m
  input_series:
  - series: 'chancery_server_disk_inodes_free_ratio{job="chancery-server", instance="s0", path="/d"}'
    values: 0.01x30 0x40
  alert_rule_test:
  - {alertname: ChanceryDiskFull, eval_time: 30m}
  - alertname: ChanceryDiskFull
    eval_time: 70m
    exp_alerts:
    - exp_labels: {job: chancery-server, instance: s0, path: /d, severity: critical}
      exp_annotations:
        summary: Server s0 has no space or inodes left in /d.
        runbook_url: http://docs.test/alerts#chancerydiskfull
