# Cases for `promtool test rules`. rules_test.go writes this file's rule group, as the chart renders it, to alerts.yaml.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
- name: agent_nacks_total rises once
  interval: 1m
  input_series:
  - {series: 'chancery_agent_nacks_total{job="chancery-agent", instance="a0", resource="ROOTCA"}', values: 3x30 4x40}
  - {series: 'process_start_time_seconds{job="chancery-agent", instance="a0"}', values: -3600x70}
  alert_rule_test:
  - {alertname: ChancerySDSRejected, eval_time: 5m}
  - {alertname: ChancerySDSRejected, eval_time: 30m}
  - alertname: ChancerySDSRejected
    eval_time: 32m
    exp_alerts:
    - exp_labels: {job: chancery-agent, instance: a0, severity: warning}
      exp_annotations:
        summary: A proxy of agent a0 rejected a certificate or roots.
        runbook_url: http://docs.test/alerts#chancerysdsrejected
  - {alertname: ChancerySDSRejected, eval_time: 50m}
- name: agent_nacks_total rises before the first scrape
  interval: 1m
  input_series:
  - {series: 'chancery_agent_nacks_total{job="chancery-agent", instance="a0", resource="ROOTCA"}', values: 1x30}
  - {series: 'process_start_time_seconds{job="chancery-agent", instance="a0"}', values: -10x30}
  alert_rule_test:
  - alertname: ChancerySDSRejected
    eval_time: 2m
    exp_alerts:
    - exp_labels: {job: chancery-agent, instance: a0, severity: warning}
      exp_annotations:
        summary: A proxy of agent a0 rejected a certificate or roots.
        runbook_url: http://docs.test/alerts#chancerysdsrejected
  - {alertname: ChancerySDSRejected, eval_time: 20m}
- name: wds_nacks_total rises once
  interval: 1m
  input_series:
  - {series: 'chancery_wds_nacks_total{job="chancery-server", instance="s0", type="Address"}', values: 3x30 4x40}
  - {series: 'process_start_time_seconds{job="chancery-server", instance="s0"}', values: -3600x70}
  alert_rule_test:
  - {alertname: ChanceryZtunnelRejected, eval_time: 5m}
  - {alertname: ChanceryZtunnelRejected, eval_time: 30m}
  - alertname: ChanceryZtunnelRejected
    eval_time: 32m
    exp_alerts:
    - exp_labels: {job: chancery-server, instance: s0, severity: warning}
      exp_annotations:
        summary: A ztunnel rejected an update from server s0.
        runbook_url: http://docs.test/alerts#chanceryztunnelrejected
  - {alertname: ChanceryZtunnelRejected, eval_time: 50m}
- name: wds_nacks_total rises before the first scrape
  interval: 1m
  input_series:
  - {series: 'chancery_wds_nacks_total{job="chancery-server", instance="s0", type="Address"}', values: 1x30}
  - {series: 'process_start_time_seconds{job="chancery-server", instance="s0"}', values: -10x30}
  alert_rule_test:
  - alertname: ChanceryZtunnelRejected
    eval_time: 2m
    exp_alerts:
    - exp_labels: {job: chancery-server, instance: s0, severity: warning}
      exp_annotations:
        summary: A ztunnel rejected an update from server s0.
        runbook_url: http://docs.test/alerts#chanceryztunnelrejected
  - {alertname: ChanceryZtunnelRejected, eval_time: 20m}
- name: agent_sync_updates_total rises once
  interval: 1m
  input_series:
  - series: 'chancery_agent_sync_updates_total{job="chancery-agent", instance="a0", result="refused"}'
    values: 3x30 4x40
  - {series: 'process_start_time_seconds{job="chancery-agent", instance="a0"}', values: -3600x70}
  - {series: 'chancery_agent_sync_updates_total{job="chancery-agent", instance="a0", result="applied"}', values: 0+1x70}
  alert_rule_test:
  - {alertname: ChanceryBundleRejected, eval_time: 5m}
  - {alertname: ChanceryBundleRejected, eval_time: 30m}
  - alertname: ChanceryBundleRejected
    eval_time: 32m
    exp_alerts:
    - exp_labels: {job: chancery-agent, instance: a0, severity: warning}
      exp_annotations:
        summary: Agent a0 rejected roots and CRLs from a server.
        runbook_url: http://docs.test/alerts#chancerybundlerejected
  - {alertname: ChanceryBundleRejected, eval_time: 50m}
- name: agent_sync_updates_total rises before the first scrape
  interval: 1m
  input_series:
  - {series: 'chancery_agent_sync_updates_total{job="chancery-agent", instance="a0", result="refused"}', values: 1x30}
  - {series: 'process_start_time_seconds{job="chancery-agent", instance="a0"}', values: -10x30}
  alert_rule_test:
  - alertname: ChanceryBundleRejected
    eval_time: 2m
    exp_alerts:
    - exp_labels: {job: chancery-agent, instance: a0, severity: warning}
      exp_annotations:
        summary: Agent a0 rejected roots and CRLs from a server.
        runbook_url: http://docs.test/alerts#chancerybundlerejected
  - {alertname: ChanceryBundleRejected, eval_time: 20m}
- name: proxies reject policies
  interval: 1m
  input_series:
  - {series: 'chancery_policy_rejected{job="chancery-server", instance="s0"}', values: 0x30 2x40}
  alert_rule_test:
  - {alertname: ChanceryPolicyRejected, eval_time: 30m}
  - alertname: ChanceryPolicyRejected
    eval_time: 70m
    exp_alerts:
    - exp_labels: {job: chancery-server, severity: critical}
      exp_annotations:
        summary: The proxies of 2 workloads reject their policies.
        runbook_url: http://docs.test/alerts#chancerypolicyrejected
- name: proxies reject their configuration
  interval: 1m
  input_series:
  - {series: 'chancery_agent_ads_proxies_rejecting{job="chancery-agent", instance="a0"}', values: 0x30 2x40}
  alert_rule_test:
  - {alertname: ChanceryADSRejected, eval_time: 30m}
  - alertname: ChanceryADSRejected
    eval_time: 70m
    exp_alerts:
    - exp_labels: {job: chancery-agent, instance: a0, severity: warning}
      exp_annotations:
        summary: 2 proxies of agent a0 reject their configuration.
        runbook_url: http://docs.test/alerts#chanceryadsrejected
