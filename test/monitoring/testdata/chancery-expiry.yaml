# Cases for `promtool test rules`. rules_test.go writes this file's rule group, as the chart renders it, to alerts.yaml.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
- name: a ten-year root has 200, 170 and 20 days left
  interval: 1m
  input_series:
  - series: 'chancery_ca_chain_remaining_seconds{job="chancery-server", instance="s0", kind="root", id="ab"}'
    values: 17280000x9 14688000x9 1728000x9
  - series: 'chancery_ca_chain_remaining_ratio{job="chancery-server", instance="s0", kind="root", id="ab"}'
    values: 0.0548x9 0.0466x9 0.0055x9
  alert_rule_test:
  - {alertname: ChanceryRootExpiring, eval_time: 9m}
  - alertname: ChanceryRootExpiring
    eval_time: 19m
    exp_alerts:
    - exp_labels: {job: chancery-server, kind: root, id: ab, severity: warning}
      exp_annotations:
        summary: Root ab expires in 170d 0h 0m 0s.
        runbook_url: http://docs.test/alerts#chanceryrootexpiring
  - {alertname: ChanceryRootExpiryImminent, eval_time: 19m}
  - alertname: ChanceryRootExpiryImminent
    eval_time: 29m
    exp_alerts:
    - exp_labels: {job: chancery-server, kind: root, id: ab, severity: critical}
      exp_annotations:
        summary: Root ab expires in 20d 0h 0m 0s.
        runbook_url: http://docs.test/alerts#chanceryrootexpiryimminent
- name: a 30-day root has 10, 7 and 2 days left
  interval: 1m
  input_series:
  - series: 'chancery_ca_chain_remaining_seconds{job="chancery-server", instance="s0", kind="root", id="ab"}'
    values: 864000x9 604800x9 172800x9
  - series: 'chancery_ca_chain_remaining_ratio{job="chancery-server", instance="s0", kind="root", id="ab"}'
    values: 0.3333x9 0.2333x9 0.0667x9
  alert_rule_test:
  - {alertname: ChanceryRootExpiring, eval_time: 9m}
  - alertname: ChanceryRootExpiring
    eval_time: 19m
    exp_alerts:
    - exp_labels: {job: chancery-server, kind: root, id: ab, severity: warning}
      exp_annotations:
        summary: Root ab expires in 7d 0h 0m 0s.
        runbook_url: http://docs.test/alerts#chanceryrootexpiring
  - {alertname: ChanceryRootExpiryImminent, eval_time: 19m}
  - alertname: ChanceryRootExpiryImminent
    eval_time: 29m
    exp_alerts:
    - exp_labels: {job: chancery-server, kind: root, id: ab, severity: critical}
      exp_annotations:
        summary: Root ab expires in 2d 0h 0m 0s.
        runbook_url: http://docs.test/alerts#chanceryrootexpiryimminent
- name: a 7-day issuer is renewed a day late, and then not at all
  interval: 1m
  input_series:
  - series: 'chancery_ca_chain_remaining_seconds{job="chancery-server", instance="s0", kind="issuer", id="ab"}'
    values: 216000x9 129600x9 43200x9
  - series: 'chancery_ca_chain_remaining_ratio{job="chancery-server", instance="s0", kind="issuer", id="ab"}'
    values: 0.3571x9 0.2143x9 0.0714x9
  alert_rule_test:
  - {alertname: ChanceryIssuerExpiring, eval_time: 9m}
  - alertname: ChanceryIssuerExpiring
    eval_time: 19m
    exp_alerts:
    - exp_labels: {job: chancery-server, kind: issuer, id: ab, severity: warning}
      exp_annotations:
        summary: The issuer ab expires in 1d 12h 0m 0s.
        runbook_url: http://docs.test/alerts#chanceryissuerexpiring
  - {alertname: ChanceryIssuerExpiryImminent, eval_time: 19m}
  - alertname: ChanceryIssuerExpiryImminent
    eval_time: 29m
    exp_alerts:
    - exp_labels: {job: chancery-server, kind: issuer, id: ab, severity: critical}
      exp_annotations:
        summary: The issuer ab expires in 12h 0m 0s.
        runbook_url: http://docs.test/alerts#chanceryissuerexpiryimminent
- name: a five-year intermediate has 100, 80 and 10 days left
  interval: 1m
  input_series:
  - series: 'chancery_ca_chain_remaining_seconds{job="chancery-server", instance="s0", kind="intermediate", id="ab"}'
    values: 8640000x9 6912000x9 864000x9
  - series: 'chancery_ca_chain_remaining_ratio{job="chancery-server", instance="s0", kind="intermediate", id="ab"}'
    values: 0.0548x9 0.0438x9 0.0055x9
  alert_rule_test:
  - {alertname: ChanceryIssuerExpiring, eval_time: 9m}
  - alertname: ChanceryIssuerExpiring
    eval_time: 19m
    exp_alerts:
    - exp_labels: {job: chancery-server, kind: intermediate, id: ab, severity: warning}
      exp_annotations:
        summary: The intermediate ab expires in 80d 0h 0m 0s.
        runbook_url: http://docs.test/alerts#chanceryissuerexpiring
  - {alertname: ChanceryIssuerExpiryImminent, eval_time: 19m}
  - alertname: ChanceryIssuerExpiryImminent
    eval_time: 29m
    exp_alerts:
    - exp_labels: {job: chancery-server, kind: intermediate, id: ab, severity: critical}
      exp_annotations:
        summary: The intermediate ab expires in 10d 0h 0m 0s.
        runbook_url: http://docs.test/alerts#chanceryissuerexpiryimminent
- name: the server's certificate is renewed as late as it may be, and then not
  interval: 1m
  input_series:
  - series: 'chancery_ca_chain_remaining_ratio{job="chancery-server", instance="s0", kind="server"}'
    values: 0.34x30 0.2x40
  alert_rule_test:
  - {alertname: ChanceryServerCertificateExpiring, eval_time: 30m}
  - alertname: ChanceryServerCertificateExpiring
    eval_time: 70m
    exp_alerts:
    - exp_labels: {job: chancery-server, instance: s0, kind: server, severity: critical}
      exp_annotations:
        summary: Server s0 is not renewing its own certificate.
        runbook_url: http://docs.test/alerts#chanceryservercertificateexpiring
- name: an SVID is renewed as late as it may be, and then expires
  interval: 1m
  input_series:
  - series: 'chancery_agent_svid_remaining_ratio{job="chancery-agent", instance="a0", certificate="a"}'
    values: 0.34x30 -0.1x40
  - series: 'chancery_agent_svid_remaining_ratio{job="chancery-agent", instance="a0", certificate="b"}'
    values: 0.9x70
  alert_rule_test:
  - {alertname: ChancerySVIDExpiring, eval_time: 30m}
  - alertname: ChancerySVIDExpiring
    eval_time: 70m
    exp_alerts:
    - exp_labels: {job: chancery-agent, instance: a0, severity: critical}
      exp_annotations:
        summary: Agent a0 is not renewing an SVID.
        runbook_url: http://docs.test/alerts#chancerysvidexpiring
- name: a CRL is not renewed
  interval: 1m
  input_series:
  - {series: 'chancery_ca_crl_renewable_seconds_left{job="chancery-server", instance="s0"}', values: 302400x19 172800x19 -60x19}
  alert_rule_test:
  - {alertname: ChanceryCRLExpiring, eval_time: 19m}
  - alertname: ChanceryCRLExpiring
    eval_time: 39m
    exp_alerts:
    - exp_labels: {job: chancery-server, instance: s0, severity: warning}
      exp_annotations:
        summary: A CRL of server s0 is overdue and expires in 2d 0h 0m 0s.
        runbook_url: http://docs.test/alerts#chancerycrlexpiring
  - {alertname: ChanceryCRLExpiryImminent, eval_time: 39m}
  - alertname: ChanceryCRLExpiryImminent
    eval_time: 59m
    exp_alerts:
    - exp_labels: {job: chancery-server, instance: s0, severity: critical}
      exp_annotations:
        summary: A CRL of server s0 is overdue and expires in -1m 0s.
        runbook_url: http://docs.test/alerts#chancerycrlexpiryimminent
- name: the only CRLs expire with their issuers
  interval: 1m
  input_series:
  - {series: 'chancery_ca_crl_seconds_left{job="chancery-server", instance="s0"}', values: 3600-60x30}
  - {series: 'chancery_ca_crl_renewable_seconds_left{job="chancery-server", instance="s0"}', values: 0x30}
  alert_rule_test:
  - {alertname: ChanceryCRLExpiring, eval_time: 30m}
  - {alertname: ChanceryCRLExpiryImminent, eval_time: 30m}
- name: CRLs fail
  interval: 1m
  input_series:
  - {series: 'chancery_ca_crl_failing{job="chancery-server", instance="s0"}', values: 0x30 1x40}
  alert_rule_test:
  - {alertname: ChanceryCRLFailing, eval_time: 30m}
  - alertname: ChanceryCRLFailing
    eval_time: 70m
    exp_alerts:
    - exp_labels: {job: chancery-server, instance: s0, severity: warning}
      exp_annotations:
        summary: Server s0 cannot publish current CRLs.
        runbook_url: http://docs.test/alerts#chancerycrlfailing
- name: the parent has a new root, and only the leader knows yet
  interval: 1m
  input_series:
  - {series: 'chancery_ca_parent_root_offered{job="chancery-server", instance="s0"}', values: 0x10 1x20 0x10}
  - {series: 'chancery_ca_parent_root_offered{job="chancery-server", instance="s1"}', values: 0x42}
  alert_rule_test:
  - {alertname: ChanceryRootOffered, eval_time: 10m}
  - alertname: ChanceryRootOffered
    eval_time: 17m
    exp_alerts:
    - exp_labels: {job: chancery-server, severity: critical}
      exp_annotations:
        summary: The parent CA has a new root, and no longer renews the issuer.
        runbook_url: http://docs.test/alerts#chanceryrootoffered
  - {alertname: ChanceryRootOffered, eval_time: 35m}
- name: workloads are overdue briefly, and later until they are invalid; one server cannot judge them
  interval: 1m
  input_series:
  - series: 'chancery_server_workloads{job="chancery-server", instance="s0", state="overdue"}'
    values: 1x1 0x7 3x9 0x19
  - series: 'chancery_server_workloads{job="chancery-server", instance="s1", state="overdue"}'
    values: 1x1 0x7 3x9 0x19
  - {series: 'chancery_server_workloads{job="chancery-server", instance="s0", state="invalid"}', values: 0x19 3x9 0x9}
  - {series: 'chancery_server_workloads{job="chancery-server", instance="s1", state="invalid"}', values: 0x19 3x9 0x9}
  - {series: 'chancery_server_workloads{job="chancery-server", instance="s2", state="invalid"}', values: 0x39}
  - {series: 'chancery_server_workloads{job="chancery-server", instance="s2", state="unknown"}', values: 3x39}
  - {series: 'chancery_server_workloads{job="chancery-server", instance="s0", state="current"}', values: 50x39}
  - {series: 'chancery_server_workloads{job="chancery-server", instance="s0", state="unobserved"}', values: 7x39}
  alert_rule_test:
  - {alertname: ChanceryWorkloadsStale, eval_time: 2m}
  - {alertname: ChanceryWorkloadsStale, eval_time: 11m}
  - alertname: ChanceryWorkloadsStale
    eval_time: 12m
    exp_alerts:
    - exp_labels: {job: chancery-server, state: overdue, severity: warning}
      exp_annotations:
        summary: The SVIDs of 3 running workloads are overdue.
        runbook_url: http://docs.test/alerts#chanceryworkloadsstale
  - alertname: ChanceryWorkloadsStale
    eval_time: 22m
    exp_alerts:
    - exp_labels: {job: chancery-server, state: invalid, severity: critical}
      exp_annotations:
        summary: The SVIDs of 3 running workloads are invalid.
        runbook_url: http://docs.test/alerts#chanceryworkloadsstale
  - {alertname: ChanceryWorkloadsStale, eval_time: 30m}
