# Cases for `promtool test rules`. rules_test.go writes this file's rule group, as the chart renders it, to alerts.yaml.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
- name: a phase takes twice its estimate
  interval: 1m
  input_series:
  - series: 'chancery_ca_rotation_phase{job="chancery-server", instance="s0", kind="root", phase="reissue"}'
    values: 1x90
  - {series: 'chancery_ca_rotation_phase_seconds{job="chancery-server", instance="s0"}', values: 0+60x90}
  - {series: 'chancery_ca_rotation_paused{job="chancery-server", instance="s0"}', values: 0x90}
  - {series: 'chancery_ca_rotation_phase_estimate_seconds{job="chancery-server", instance="s0"}', values: 1800x90}
  alert_rule_test:
  - {alertname: ChanceryRotationStalled, eval_time: 60m}
  - {alertname: ChanceryRotationPaused, eval_time: 70m}
  - alertname: ChanceryRotationStalled
    eval_time: 70m
    exp_alerts:
    - exp_labels: {job: chancery-server, kind: root, phase: reissue, severity: warning}
      exp_annotations:
        summary: The root rotation has been in phase reissue for 1h 10m 0s.
        runbook_url: http://docs.test/alerts#chanceryrotationstalled
- name: a phase that should take a moment gets ten minutes
  interval: 1m
  input_series:
  - series: 'chancery_ca_rotation_phase{job="chancery-server", instance="s0", kind="root", phase="activate"}'
    values: 1x90
  - {series: 'chancery_ca_rotation_phase_seconds{job="chancery-server", instance="s0"}', values: 0+60x90}
  - {series: 'chancery_ca_rotation_paused{job="chancery-server", instance="s0"}', values: 0x90}
  - {series: 'chancery_ca_rotation_phase_estimate_seconds{job="chancery-server", instance="s0"}', values: 0x90}
  alert_rule_test:
  - {alertname: ChanceryRotationStalled, eval_time: 14m}
  - alertname: ChanceryRotationStalled
    eval_time: 20m
    exp_alerts:
    - exp_labels: {job: chancery-server, kind: root, phase: activate, severity: warning}
      exp_annotations:
        summary: The root rotation has been in phase activate for 20m 0s.
        runbook_url: http://docs.test/alerts#chanceryrotationstalled
- name: a phase without an estimate gets a day
  interval: 1m
  input_series:
  - series: 'chancery_ca_rotation_phase{job="chancery-server", instance="s0", kind="root", phase="prepare"}'
    values: 1x90
  - {series: 'chancery_ca_rotation_phase_seconds{job="chancery-server", instance="s0"}', values: 84600+60x90}
  - {series: 'chancery_ca_rotation_paused{job="chancery-server", instance="s0"}', values: 0x90}
  alert_rule_test:
  - {alertname: ChanceryRotationStalled, eval_time: 30m}
  - alertname: ChanceryRotationStalled
    eval_time: 40m
    exp_alerts:
    - exp_labels: {job: chancery-server, kind: root, phase: prepare, severity: warning}
      exp_annotations:
        summary: The root rotation has been in phase prepare for 1d 0h 10m 0s.
        runbook_url: http://docs.test/alerts#chanceryrotationstalled
- name: a migration's phase issue has no limit
  interval: 1m
  input_series:
  - series: 'chancery_ca_rotation_phase{job="chancery-server", instance="s0", kind="root", phase="issue"}'
    values: 1x90
  - {series: 'chancery_ca_rotation_phase_seconds{job="chancery-server", instance="s0"}', values: 2592000+60x90}
  - {series: 'chancery_ca_rotation_paused{job="chancery-server", instance="s0"}', values: 0x90}
  alert_rule_test:
  - {alertname: ChanceryRotationStalled, eval_time: 60m}
- name: a paused rotation is not stalled
  interval: 1m
  input_series:
  - series: 'chancery_ca_rotation_phase{job="chancery-server", instance="s0", kind="root", phase="distribute"}'
    values: 1x90
  - {series: 'chancery_ca_rotation_phase_seconds{job="chancery-server", instance="s0"}', values: 0+60x90}
  - {series: 'chancery_ca_rotation_paused{job="chancery-server", instance="s0"}', values: 1x90}
  - {series: 'chancery_ca_rotation_phase_estimate_seconds{job="chancery-server", instance="s0"}', values: 60x90}
  alert_rule_test:
  - {alertname: ChanceryRotationStalled, eval_time: 70m}
  - {alertname: ChanceryRotationPaused, eval_time: 50m}
  - alertname: ChanceryRotationPaused
    eval_time: 70m
    exp_alerts:
    - exp_labels: {job: chancery-server, kind: root, phase: distribute, severity: warning}
      exp_annotations:
        summary: The root rotation is paused in phase distribute.
        runbook_url: http://docs.test/alerts#chanceryrotationpaused
- name: programs fail before, during and after a pause
  interval: 1m
  input_series:
  - series: 'chancery_ca_rotation_phase{job="chancery-server", instance="s0", kind="root", phase="reissue"}'
    values: 1x40
  - {series: 'chancery_ca_rotation_paused{job="chancery-server", instance="s0"}', values: 0x9 1x30}
  - {series: 'chancery_agent_programs_failing{job="chancery-agent", instance="a0", kind="handshake"}', values: 2x19 0x20}
  alert_rule_test:
  - {alertname: ChanceryProgramFailing, eval_time: 4m}
  - {alertname: ChanceryRotationPausedWithFailures, eval_time: 9m}
  - alertname: ChanceryProgramFailing
    eval_time: 9m
    exp_alerts:
    - exp_labels: {job: chancery-agent, instance: a0, kind: handshake, severity: warning}
      exp_annotations:
        summary: 2 programs of agent a0 have a failure of the kind handshake.
        runbook_url: http://docs.test/alerts#chanceryprogramfailing
  - alertname: ChanceryRotationPausedWithFailures
    eval_time: 12m
    exp_alerts:
    - exp_labels: {job: chancery-server, kind: root, phase: reissue, severity: critical}
      exp_annotations:
        summary: The root rotation is paused in phase reissue, and programs fail.
        runbook_url: http://docs.test/alerts#chanceryrotationpausedwithfailures
  - {alertname: ChanceryProgramFailing, eval_time: 25m}
  - {alertname: ChanceryRotationPausedWithFailures, eval_time: 25m}
- name: a rotation step fails
  interval: 1m
  input_series:
  - {series: 'chancery_ca_rotation_failing{job="chancery-server", instance="s0"}', values: 0x30 1x40}
  alert_rule_test:
  - {alertname: ChanceryRotationFailing, eval_time: 30m}
  - alertname: ChanceryRotationFailing
    eval_time: 70m
    exp_alerts:
    - exp_labels: {job: chancery-server, severity: warning}
      exp_annotations:
        summary: The leader cannot complete a rotation step.
        runbook_url: http://docs.test/alerts#chanceryrotationfailing
