# Cases for `promtool test rules`. rules_test.go writes this file's rule group, as the chart renders it, to alerts.yaml.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
- name: watches fail briefly, and later for long
  interval: 1m
  input_series:
  - series: 'chancery_kube_watches_failing{job="chancery-server", instance="s0", api_server="api", resource="pods"}'
    values: 0 1x2 0x9 1x20
  - series: 'chancery_kube_watches_failing{job="chancery-server", instance="s0", api_server="api", resource="services"}'
    values: 0 1x2 0x9 1x20
  alert_rule_test:
  - {alertname: ChanceryWatchLost, eval_time: 3m}
  - alertname: ChanceryWatchLost
    eval_time: 30m
    exp_alerts:
    - exp_labels: {job: chancery-server, instance: s0, api_server: api, severity: warning}
      exp_annotations:
        summary: Server s0 has lost 2 watches of api.
        runbook_url: http://docs.test/alerts#chancerywatchlost
- name: policy_failing is set
  interval: 1m
  input_series:
  - {series: 'chancery_policy_failing{job="chancery-server", instance="s0"}', values: 0x30 1x40}
  alert_rule_test:
  - {alertname: ChancerySourceFailing, eval_time: 30m}
  - alertname: ChancerySourceFailing
    eval_time: 70m
    exp_alerts:
    - exp_labels: {job: chancery-server, instance: s0, severity: warning}
      exp_annotations:
        summary: Server s0 cannot read policies, services or names.
        runbook_url: http://docs.test/alerts#chancerysourcefailing
- name: mesh_failing is set
  interval: 1m
  input_series:
  - {series: 'chancery_mesh_failing{job="chancery-server", instance="s0"}', values: 0x30 1x40}
  alert_rule_test:
  - {alertname: ChancerySourceFailing, eval_time: 30m}
  - alertname: ChancerySourceFailing
    eval_time: 70m
    exp_alerts:
    - exp_labels: {job: chancery-server, instance: s0, severity: warning}
      exp_annotations:
        summary: Server s0 cannot read policies, services or names.
        runbook_url: http://docs.test/alerts#chancerysourcefailing
- name: naming_cluster_failing is set
  interval: 1m
  input_series:
  - {series: 'chancery_naming_cluster_failing{job="chancery-server", instance="s0", cluster="c"}', values: 0x30 1x40}
  alert_rule_test:
  - {alertname: ChancerySourceFailing, eval_time: 30m}
  - alertname: ChancerySourceFailing
    eval_time: 70m
    exp_alerts:
    - exp_labels: {job: chancery-server, instance: s0, severity: warning}
      exp_annotations:
        summary: Server s0 cannot read policies, services or names.
        runbook_url: http://docs.test/alerts#chancerysourcefailing
- name: one server loses a cluster, and then the other
  interval: 1m
  input_series:
  - {series: 'chancery_server_cluster_ready{job="chancery-server", instance="s0", cluster="c"}', values: 1x30 0x40}
  - {series: 'chancery_server_cluster_ready{job="chancery-server", instance="s1", cluster="c"}', values: 0x70}
  alert_rule_test:
  - {alertname: ChanceryClusterUnavailable, eval_time: 30m}
  - alertname: ChanceryClusterUnavailable
    eval_time: 70m
    exp_alerts:
    - exp_labels: {job: chancery-server, cluster: c, severity: critical}
      exp_annotations:
        summary: No server can verify the workloads of cluster c.
        runbook_url: http://docs.test/alerts#chanceryclusterunavailable
- name: the store fails
  interval: 1m
  input_series:
  - {series: 'chancery_ca_store_failing{job="chancery-server", instance="s0"}', values: 0x30 1x40}
  alert_rule_test:
  - {alertname: ChanceryStoreUnavailable, eval_time: 30m}
  - alertname: ChanceryStoreUnavailable
    eval_time: 70m
    exp_alerts:
    - exp_labels: {job: chancery-server, instance: s0, severity: critical}
      exp_annotations:
        summary: Server s0 cannot read the store.
        runbook_url: http://docs.test/alerts#chancerystoreunavailable
- name: the store hangs
  interval: 1m
  input_series:
  - {series: 'chancery_server_time_seconds{job="chancery-server", instance="s0"}', values: 10+60x60}
  - series: 'chancery_ca_store_confirmed_timestamp_seconds{job="chancery-server", instance="s0"}'
    values: 0+60x30 1800x30
  alert_rule_test:
  - {alertname: ChanceryStoreUnavailable, eval_time: 30m}
  - alertname: ChanceryStoreUnavailable
    eval_time: 40m
    exp_alerts:
    - exp_labels: {job: chancery-server, instance: s0, severity: critical}
      exp_annotations:
        summary: Server s0 cannot read the store.
        runbook_url: http://docs.test/alerts#chancerystoreunavailable
- name: an agent loses its stream
  interval: 1m
  input_series:
  - {series: 'chancery_agent_sync_connected{job="chancery-agent", instance="a0"}', values: 1x30 0x40}
  alert_rule_test:
  - {alertname: ChanceryAgentDisconnected, eval_time: 30m}
  - alertname: ChanceryAgentDisconnected
    eval_time: 70m
    exp_alerts:
    - exp_labels: {job: chancery-agent, instance: a0, severity: warning}
      exp_annotations:
        summary: Agent a0 gets no updates from any server.
        runbook_url: http://docs.test/alerts#chanceryagentdisconnected
