# Cases for `promtool test rules`. rules_test.go writes this file's rule group, as the chart renders it, to alerts.yaml.
rule_files: [alerts.yaml]
evaluation_interval: 5m
tests:
- name: the first hourly backup succeeds, and the second fails
  interval: 5m
  input_series:
  - {series: 'kube_cronjob_created{namespace="ca", cronjob="chancery-backup"}', values: 0x48}
  - series: 'kube_cronjob_status_last_schedule_time{namespace="ca", cronjob="chancery-backup"}'
    values: _x12 3600x11 7200x24
  - series: 'kube_cronjob_status_last_successful_time{namespace="ca", cronjob="chancery-backup"}'
    values: _x13 3610x35
  alert_rule_test:
  - {alertname: ChanceryBackupFailing, eval_time: 115m}
  - alertname: ChanceryBackupFailing
    eval_time: 160m
    exp_alerts: &failing
    - exp_labels: {namespace: ca, severity: warning}
      exp_annotations:
        summary: The last scheduled backup of the CA did not succeed.
        runbook_url: http://docs.test/alerts#chancerybackupfailing
- name: no backup ever succeeds
  interval: 5m
  input_series:
  - {series: 'kube_cronjob_created{namespace="ca", cronjob="chancery-backup"}', values: 0x340}
  - {series: 'kube_cronjob_status_last_schedule_time{namespace="ca", cronjob="chancery-backup"}', values: _x12 3600x328}
  alert_rule_test:
  - {alertname: ChanceryBackupFailing, eval_time: 55m}
  - {alertname: ChanceryBackupFailing, eval_time: 100m, exp_alerts: *failing}
  - alertname: ChanceryBackupStale
    eval_time: 27h
    exp_alerts: &stale
    - exp_labels: {namespace: ca, severity: warning}
      exp_annotations:
        summary: The CA has not been backed up for more than 26 hours.
        runbook_url: http://docs.test/alerts#chancerybackupstale
- name: the CronJob is suspended after a backup in its second hour
  interval: 5m
  input_series:
  - {series: 'kube_cronjob_created{namespace="ca", cronjob="chancery-backup"}', values: 0x360}
  - {series: 'kube_cronjob_status_last_schedule_time{namespace="ca", cronjob="chancery-backup"}', values: _x24 7200x336}
  - series: 'kube_cronjob_status_last_successful_time{namespace="ca", cronjob="chancery-backup"}'
    values: _x25 7210x335
  alert_rule_test:
  - {alertname: ChanceryBackupStale, eval_time: 27h}
  - {alertname: ChanceryBackupStale, eval_time: 29h, exp_alerts: *stale}
  - {alertname: ChanceryBackupFailing, eval_time: 29h}
