# Cases for `promtool test rules`. rules_test.go writes this file's rule group, as the chart renders it, to alerts.yaml.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
- name: 1 % of requests are denied, and then 25 %
  interval: 1m
  input_series:
  - {series: 'chancery_csr_requests_total{job="chancery-server", instance="s0", result="ok"}', values: 0+75x70}
  - series: 'chancery_csr_requests_total{job="chancery-server", instance="s0", result="denied"}'
    values: 0+1x30 55+25x40
  alert_rule_test:
  - {alertname: ChanceryRequestsDenied, eval_time: 30m}
  - {alertname: ChanceryRequestsFailing, eval_time: 70m}
  - alertname: ChanceryRequestsDenied
    eval_time: 70m
    exp_alerts:
    - exp_labels: {job: chancery-server, severity: warning}
      exp_annotations:
        summary: The servers deny 25% of requests.
        runbook_url: http://docs.test/alerts#chanceryrequestsdenied
- name: 1 % of requests fail, and then 25 %
  interval: 1m
  input_series:
  - {series: 'chancery_csr_requests_total{job="chancery-server", instance="s0", result="ok"}', values: 0+75x70}
  - series: 'chancery_csr_requests_total{job="chancery-server", instance="s0", result="busy"}'
    values: 0+1x30 55+25x40
  alert_rule_test:
  - {alertname: ChanceryRequestsFailing, eval_time: 30m}
  - {alertname: ChanceryRequestsDenied, eval_time: 70m}
  - alertname: ChanceryRequestsFailing
    eval_time: 70m
    exp_alerts:
    - exp_labels: {job: chancery-server, severity: critical}
      exp_annotations:
        summary: The servers fail 25% of requests.
        runbook_url: http://docs.test/alerts#chanceryrequestsfailing
- name: there are no requests
  interval: 1m
  input_series:
  - {series: 'chancery_csr_requests_total{job="chancery-server", instance="s0", result="ok"}', values: 0x30}
  - {series: 'chancery_csr_requests_total{job="chancery-server", instance="s0", result="denied"}', values: 0x30}
  - {series: 'chancery_csr_requests_total{job="chancery-server", instance="s0", result="busy"}', values: 0x30}
  alert_rule_test:
  - {alertname: ChanceryRequestsDenied, eval_time: 30m}
  - {alertname: ChanceryRequestsFailing, eval_time: 30m}
- name: an agent refuses one call, and later many
  interval: 1m
  input_series:
  - {series: 'chancery_agent_calls_refused_total{job="chancery-agent", instance="a0"}', values: 0 1x29 2+1x30}
  alert_rule_test:
  - {alertname: ChanceryCallersRefused, eval_time: 18m}
  - alertname: ChanceryCallersRefused
    eval_time: 60m
    exp_alerts:
    - exp_labels: {job: chancery-agent, instance: a0, severity: warning}
      exp_annotations:
        summary: Agent a0 keeps refusing callers on its socket.
        runbook_url: http://docs.test/alerts#chancerycallersrefused
- name: a pod waits briefly, and later for long
  interval: 1m
  input_series:
  - {series: 'chancery_agent_pods_without_svid{job="chancery-agent", instance="a0"}', values: 0 2x3 0x9 2x20}
  alert_rule_test:
  - {alertname: ChanceryPodsWithoutSVID, eval_time: 4m}
  - alertname: ChanceryPodsWithoutSVID
    eval_time: 30m
    exp_alerts:
    - exp_labels: {job: chancery-agent, instance: a0, severity: warning}
      exp_annotations:
        summary: Agent a0 has no SVID for 2 pods.
        runbook_url: http://docs.test/alerts#chancerypodswithoutsvid
