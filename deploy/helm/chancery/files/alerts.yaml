# Prometheus alerting rules for Chancery, explained in docs/reference/alerts.md. This is a plain rule file, which the
# chart also wraps in a PrometheusRule. It expects the scrape jobs chancery-server and chancery-agent.
groups:
- name: chancery-availability
  rules:
  - alert: ChanceryServersAbsent
    expr: absent(up{job="chancery-server"})
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: Prometheus finds no Chancery server.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryserversabsent
  - alert: ChanceryNoServerReady
    expr: max by (job, namespace) (chancery_server_ready or 0 * up{job="chancery-server"}) == 0
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: No Chancery server is known to be ready, so certificates are not renewed.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chancerynoserverready
  - alert: ChanceryServerDown
    expr: up{job="chancery-server"} == 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Chancery server {{ $labels.instance }} cannot be scraped.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryserverdown
  - alert: ChanceryServerNotReady
    expr: chancery_server_ready == 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Chancery server {{ $labels.instance }} cannot issue certificates.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryservernotready
  - alert: ChanceryReplicaGone
    expr: |-
      min by (job, namespace, replica) (
        chancery_server_time_seconds - on (job, instance) group_right chancery_ca_replica_seen_timestamp_seconds
      ) > 180
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Replica {{ $labels.replica }} does not report, and the next issuer waits for it.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryreplicagone
  - alert: ChanceryAgentsAbsent
    expr: absent(up{job="chancery-agent"})
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: Prometheus finds no Chancery agent.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryagentsabsent
  - alert: ChanceryAgentDown
    expr: up{job="chancery-agent"} == 0 or chancery_agent_ready == 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Chancery agent {{ $labels.instance }} is not ready or cannot be scraped.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryagentdown
  # Each server counts all nodes, but only its own agents. So every server must have answered.
  - alert: ChanceryNodesWithoutAgent
    expr: |-
      max by (job, namespace) (chancery_server_nodes) - sum by (job, namespace) (chancery_server_nodes_connected) > 0
      unless on (job, namespace) (up{job="chancery-server"} unless on (job, instance) chancery_server_nodes)
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: '{{ $value }} nodes have pods, but no agent that is connected to a server.'
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chancerynodeswithoutagent
# One alert for each code and severity, however many servers and agents report it. A finding is left to a more specific
# alert while that is pending or firing. certificate.ending can last years, and is always left to chancery-expiry.
- name: chancery-findings
  rules:
  - alert: ChanceryFinding
    expr: |-
      count by (job, namespace, code, severity) (
        chancery_findings{code!="certificate.ending"} > 0
        unless (chancery_findings{code="server.not-ready"}
          and on () ALERTS{alertname=~"ChanceryNoServerReady|ChanceryServerNotReady"})
        unless (chancery_findings{code="agent.no-identity"} and on () ALERTS{alertname="ChanceryAgentDown"})
        unless (chancery_findings{code=~"server.unreachable|agent.disconnected"}
          and on () ALERTS{alertname="ChanceryNoServerReady"})
        unless (chancery_findings{code="store.down"} and on () ALERTS{alertname="ChanceryStoreUnavailable"})
        unless (chancery_findings{code=~"cluster.lost|cluster.not-ready"}
          and on () ALERTS{alertname="ChanceryClusterUnavailable"})
        unless (chancery_findings{code=~"certificate.ended|issuer.overdue"}
          and on () ALERTS{alertname="ChanceryIssuerExpiryImminent"})
        unless (chancery_findings{code=~"certificate.ended|root.too-short"}
          and on () ALERTS{alertname="ChanceryRootExpiryImminent"})
        unless (chancery_findings{code="root.offered"} and on () ALERTS{alertname="ChanceryRootOffered"})
        unless (chancery_findings{code="crl.stale"} and on () ALERTS{alertname="ChanceryCRLExpiryImminent"})
        unless (chancery_findings{code=~"svid.ending|agent.failing"} and on () ALERTS{alertname="ChancerySVIDExpiring"})
        unless (chancery_findings{code=~"workload.stale|agent.undelivered"}
          and on () ALERTS{alertname="ChanceryWorkloadsStale", state="invalid"})
        unless (chancery_findings{code="policy.rejected"} and on () ALERTS{alertname="ChanceryPolicyRejected"})
        unless (chancery_findings{code=~"requests.busy|requests.internal"}
          and on () ALERTS{alertname="ChanceryRequestsFailing"})
        unless (chancery_findings{code="disk.low"} and on () ALERTS{alertname="ChanceryDiskFull"})
        unless (chancery_findings{code="capacity.low"} and on () ALERTS{alertname="ChanceryLimitReached"})
        unless (chancery_findings{code="downstream.silent"} and on () ALERTS{alertname="ChanceryDownstreamExpiring"})
        unless (chancery_findings{code="replica.gone", severity="warning"}
          and on () ALERTS{alertname="ChanceryReplicaGone"})
        unless (chancery_findings{code="node.no-agent", severity="warning"}
          and on () ALERTS{alertname="ChanceryNodesWithoutAgent"})
        unless (chancery_findings{code="agent.disconnected", severity="warning"}
          and on () ALERTS{alertname="ChanceryAgentDisconnected"})
        unless (chancery_findings{code=~"parent.unfollowed|parent.credential", severity="warning"}
          and on () ALERTS{alertname="ChanceryParentLost"})
        unless (chancery_findings{code=~"crl.stale|crl.off", severity="warning"}
          and on () ALERTS{alertname=~"ChanceryCRLExpiring|ChanceryCRLFailing"})
        unless (chancery_findings{code="rotation.waiting", severity="warning"}
          and on () ALERTS{alertname="ChanceryRotationStalled"})
        unless (chancery_findings{code="rotation.paused", severity="warning"}
          and on () ALERTS{alertname="ChanceryRotationPaused"})
        unless (chancery_findings{code="rotation.failing", severity="warning"}
          and on () ALERTS{alertname="ChanceryRotationFailing"})
        unless (chancery_findings{code=~"workload.stale|agent.undelivered", severity="warning"}
          and on () ALERTS{alertname="ChanceryWorkloadsStale"})
        unless (chancery_findings{code="program.failing", severity="warning"}
          and on () ALERTS{alertname="ChanceryProgramFailing"})
        unless (chancery_findings{code=~"agent.rejects-ca|crl.unacknowledged", severity="warning"}
          and on () ALERTS{alertname="ChanceryBundleRejected"})
        unless (chancery_findings{code="disk.low", severity="warning"}
          and on () ALERTS{alertname=~"ChanceryDiskFilling|ChanceryDiskLow"})
        unless (chancery_findings{code="capacity.low", severity="warning"}
          and on () ALERTS{alertname="ChanceryLimitNear"})
        unless (chancery_findings{code="cluster.lost", severity="warning"}
          and on () ALERTS{alertname="ChanceryWatchLost"})
        unless (chancery_findings{code=~"policy.failing|mesh.failing|naming.failing", severity="warning"}
          and on () ALERTS{alertname=~"ChancerySourceFailing|ChanceryWatchLost"})
        unless (chancery_findings{code=~"clock.wrong|clock.behind", severity="warning"}
          and on () ALERTS{alertname="ChanceryReplicaClockSkew"})
      )
    for: 5m
    labels: {severity: '{{ $labels.severity }}'}
    annotations:
      summary: 'Chancery reports the finding {{ $labels.code }} (affected instances: {{ $value }}).'
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryfinding
- name: chancery-parents
  rules:
  # Only the leader has the gauge. The window bridges a change of leader.
  - alert: ChanceryParentLost
    expr: |-
      max by (job, namespace, parent) (max_over_time(chancery_ca_parent_up[3m])) == 0
      unless on (job, namespace) chancery_ca_parent_root_offered == 1
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: The parent CA ({{ $labels.parent }}) cannot be reached, or does not renew the issuer.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryparentlost
  - alert: ChanceryDownstreamExpiring
    expr: |-
      max by (job, namespace, cluster) (chancery_ca_downstream_issuer_expiry_seconds) < 86400
      and min by (job, namespace, cluster) (
        chancery_server_time_seconds - on (job, instance) group_right chancery_ca_downstream_contact_timestamp_seconds
      ) > 600
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: Cluster {{ $labels.cluster }} is silent, and its issuer has {{ $value | humanizeDuration }} left.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chancerydownstreamexpiring
# Certificates are renewed with at least a third of their lifetime left. The limits in days keep long-lived ones from
# alerting for years.
- name: chancery-expiry
  rules:
  - alert: ChanceryRootExpiring
    expr: |-
      min by (job, namespace, kind, id) (
        chancery_ca_chain_remaining_seconds{kind="root"} < 180 * 86400
        and chancery_ca_chain_remaining_ratio < 0.25
      )
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Root {{ $labels.id }} expires in {{ $value | humanizeDuration }}.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryrootexpiring
  - alert: ChanceryRootExpiryImminent
    expr: |-
      min by (job, namespace, kind, id) (
        chancery_ca_chain_remaining_seconds{kind="root"} < 30 * 86400
        and chancery_ca_chain_remaining_ratio < 0.1
      )
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: Root {{ $labels.id }} expires in {{ $value | humanizeDuration }}.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryrootexpiryimminent
  - alert: ChanceryIssuerExpiring
    expr: |-
      min by (job, namespace, kind, id) (
        chancery_ca_chain_remaining_seconds{kind=~"issuer|intermediate"} < 90 * 86400
        and chancery_ca_chain_remaining_ratio < 0.25
      )
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The {{ $labels.kind }} {{ $labels.id }} expires in {{ $value | humanizeDuration }}.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryissuerexpiring
  - alert: ChanceryIssuerExpiryImminent
    expr: |-
      min by (job, namespace, kind, id) (
        chancery_ca_chain_remaining_seconds{kind=~"issuer|intermediate"} < 14 * 86400
        and chancery_ca_chain_remaining_ratio < 0.1
      )
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: The {{ $labels.kind }} {{ $labels.id }} expires in {{ $value | humanizeDuration }}.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryissuerexpiryimminent
  - alert: ChanceryRootOffered
    expr: max by (job, namespace) (chancery_ca_parent_root_offered) == 1
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: The parent CA has a new root, and no longer renews the issuer.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryrootoffered
  - alert: ChanceryServerCertificateExpiring
    expr: chancery_ca_chain_remaining_ratio{kind="server"} < 0.25
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: Server {{ $labels.instance }} is not renewing its own certificate.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryservercertificateexpiring
  # A CRL that expires with its issuer is not overdue. With default lifetimes, a retired issuer's runs out twice a week.
  - alert: ChanceryCRLExpiring
    expr: chancery_ca_crl_renewable_seconds_left < 3 * 86400 != 0
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: A CRL of server {{ $labels.instance }} is overdue and expires in {{ $value | humanizeDuration }}.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chancerycrlexpiring
  - alert: ChanceryCRLExpiryImminent
    expr: chancery_ca_crl_renewable_seconds_left < 86400 != 0
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: A CRL of server {{ $labels.instance }} is overdue and expires in {{ $value | humanizeDuration }}.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chancerycrlexpiryimminent
  - alert: ChanceryCRLFailing
    expr: chancery_ca_crl_failing == 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Server {{ $labels.instance }} cannot publish current CRLs.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chancerycrlfailing
  - alert: ChancerySVIDExpiring
    expr: min without (certificate) (chancery_agent_svid_remaining_ratio) < 0.25
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: Agent {{ $labels.instance }} is not renewing an SVID.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chancerysvidexpiring
  # Each server counts the workloads of all. One that cannot ask the others counts some as unknown instead.
  - alert: ChanceryWorkloadsStale
    expr: max by (job, namespace, state) (chancery_server_workloads{state=~"overdue|invalid"}) > 0
    for: 2m
    labels: {severity: '{{ if eq $labels.state "invalid" }}critical{{ else }}warning{{ end }}'}
    annotations:
      summary: The SVIDs of {{ $value }} running workloads are {{ $labels.state }}.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryworkloadsstale
- name: chancery-rotation
  rules:
  - alert: ChanceryRotationStalled
    expr: |-
      max by (job, namespace, kind, phase) (
        (
          chancery_ca_rotation_phase_seconds > (
            clamp_min(2 * chancery_ca_rotation_phase_estimate_seconds, 600)
            or 86400 + 0 * chancery_ca_rotation_phase_seconds
          )
          unless chancery_ca_rotation_paused == 1
        )
        * on (job, instance) group_left (kind, phase) chancery_ca_rotation_phase{phase!="issue"}
      )
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: >-
        The {{ $labels.kind }} rotation has been in phase {{ $labels.phase }} for {{ $value | humanizeDuration }}.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryrotationstalled
  - alert: ChanceryRotationPaused
    expr: |-
      max by (job, namespace, kind, phase) (
        chancery_ca_rotation_phase and on (job, instance) chancery_ca_rotation_paused == 1
      )
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: The {{ $labels.kind }} rotation is paused in phase {{ $labels.phase }}.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryrotationpaused
  - alert: ChanceryRotationPausedWithFailures
    expr: |-
      max by (job, namespace, kind, phase) (
        chancery_ca_rotation_phase and on (job, instance) chancery_ca_rotation_paused == 1
      )
      and on () chancery_agent_programs_failing{kind=~"handshake|reload|renewal"} > 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: The {{ $labels.kind }} rotation is paused in phase {{ $labels.phase }}, and programs fail.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryrotationpausedwithfailures
  - alert: ChanceryProgramFailing
    expr: chancery_agent_programs_failing > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: '{{ $value }} programs of agent {{ $labels.instance }} have a failure of the kind {{ $labels.kind }}.'
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryprogramfailing
  - alert: ChanceryRotationFailing
    expr: max by (job, namespace) (chancery_ca_rotation_failing) == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The leader cannot complete a rotation step.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryrotationfailing
# The second half of a rule on a counter covers a process that counted before its first scrape.
- name: chancery-nacks
  rules:
  - alert: ChancerySDSRejected
    expr: |-
      sum by (job, namespace, instance, pod, node) (
        increase(chancery_agent_nacks_total[15m]) > 0
        or chancery_agent_nacks_total
          and on (job, instance) timestamp(process_start_time_seconds) - process_start_time_seconds < 900
      ) > 0
    labels: {severity: warning}
    annotations:
      summary: A proxy of agent {{ $labels.instance }} rejected a certificate or roots.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chancerysdsrejected
  - alert: ChanceryPolicyRejected
    expr: sum by (job, namespace) (chancery_policy_rejected) > 0
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: The proxies of {{ $value }} workloads reject their policies.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chancerypolicyrejected
  - alert: ChanceryADSRejected
    expr: chancery_agent_ads_proxies_rejecting > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: >-
        {{ $value }} proxies of agent {{ $labels.instance }} reject their configuration.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryadsrejected
  - alert: ChanceryZtunnelRejected
    expr: |-
      sum by (job, namespace, instance, pod, node) (
        increase(chancery_wds_nacks_total[15m]) > 0
        or chancery_wds_nacks_total
          and on (job, instance) timestamp(process_start_time_seconds) - process_start_time_seconds < 900
      ) > 0
    labels: {severity: warning}
    annotations:
      summary: A ztunnel rejected an update from server {{ $labels.instance }}.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryztunnelrejected
  - alert: ChanceryBundleRejected
    expr: |-
      sum by (job, namespace, instance, pod, node) (
        increase(chancery_agent_sync_updates_total{result="refused"}[15m]) > 0
        or chancery_agent_sync_updates_total{result="refused"}
          and on (job, instance) timestamp(process_start_time_seconds) - process_start_time_seconds < 900
      ) > 0
    labels: {severity: warning}
    annotations:
      summary: Agent {{ $labels.instance }} rejected roots and CRLs from a server.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chancerybundlerejected
- name: chancery-refusals
  rules:
  - alert: ChanceryRequestsDenied
    expr: |-
      sum by (job, namespace) (rate(chancery_csr_requests_total{result="denied"}[10m]))
      / sum by (job, namespace) (rate(chancery_csr_requests_total[10m])) > 0.05
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: The servers deny {{ $value | humanizePercentage }} of requests.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryrequestsdenied
  - alert: ChanceryRequestsFailing
    expr: |-
      sum by (job, namespace) (rate(chancery_csr_requests_total{result=~"busy|not_ready|internal"}[10m]))
      / sum by (job, namespace) (rate(chancery_csr_requests_total[10m])) > 0.05
    for: 15m
    labels: {severity: critical}
    annotations:
      summary: The servers fail {{ $value | humanizePercentage }} of requests.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryrequestsfailing
  - alert: ChanceryCallersRefused
    expr: rate(chancery_agent_calls_refused_total[5m]) > 0
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: Agent {{ $labels.instance }} keeps refusing callers on its socket.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chancerycallersrefused
  - alert: ChanceryPodsWithoutSVID
    expr: chancery_agent_pods_without_svid > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Agent {{ $labels.instance }} has no SVID for {{ $value }} pods.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chancerypodswithoutsvid
- name: chancery-disk
  rules:
  - alert: ChanceryDiskFilling
    expr: |-
      chancery_server_disk_days_left < 7
      and chancery_server_time_seconds - process_start_time_seconds > 3600
    for: 30m
    labels: {severity: warning}
    annotations:
      summary: A disk of server {{ $labels.instance }} will be full in {{ $value | printf "%.1f" }} days.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chancerydiskfilling
  - alert: ChanceryDiskLow
    expr: |-
      chancery_server_disk_available_bytes < clamp_max(chancery_server_disk_size_bytes / 10, 2 ^ 30)
      or chancery_server_disk_inodes_free_ratio < 0.05
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Server {{ $labels.instance }} is low on space or inodes in {{ $labels.path }}.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chancerydisklow
  - alert: ChanceryDiskFull
    expr: chancery_server_disk_full == 1 or chancery_server_disk_inodes_free_ratio == 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: Server {{ $labels.instance }} has no space or inodes left in {{ $labels.path }}.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chancerydiskfull
  - alert: ChanceryAgentDiskFailing
    expr: |-
      sum by (job, namespace, instance, pod, node) (
        increase(chancery_agent_svids_kept_back_total{reason="disk"}[15m]) > 0
        or chancery_agent_svids_kept_back_total{reason="disk"}
          and on (job, instance) timestamp(process_start_time_seconds) - process_start_time_seconds < 900
      ) > 0
    labels: {severity: critical}
    annotations:
      summary: Agent {{ $labels.instance }} withholds SVIDs because it cannot write to its disk.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryagentdiskfailing
- name: chancery-capacity
  rules:
  - alert: ChanceryLimitNear
    expr: chancery_capacity_used / chancery_capacity_limit >= 0.7 < 0.95
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: '{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its limit {{ $labels.name }}.'
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chancerylimitnear
  - alert: ChanceryLimitReached
    expr: chancery_capacity_used / chancery_capacity_limit >= 0.95
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: '{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its limit {{ $labels.name }}.'
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chancerylimitreached
- name: chancery-watches
  rules:
  - alert: ChanceryWatchLost
    expr: sum without (resource) (chancery_kube_watches_failing) > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Server {{ $labels.instance }} has lost {{ $value }} watches of {{ $labels.api_server }}.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chancerywatchlost
  - alert: ChancerySourceFailing
    expr: |-
      sum by (job, namespace, instance, pod, node) (
        chancery_policy_failing > 0 or chancery_mesh_failing > 0 or chancery_naming_cluster_failing > 0
      )
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Server {{ $labels.instance }} cannot read policies, services or names.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chancerysourcefailing
  - alert: ChanceryClusterUnavailable
    expr: max by (job, namespace, cluster) (chancery_server_cluster_ready) == 0
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: No server can verify the workloads of cluster {{ $labels.cluster }}.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryclusterunavailable
  - alert: ChanceryStoreUnavailable
    expr: |-
      chancery_ca_store_failing == 1
      or chancery_server_time_seconds - chancery_ca_store_confirmed_timestamp_seconds > 60
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: Server {{ $labels.instance }} cannot read the store.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chancerystoreunavailable
  - alert: ChanceryAgentDisconnected
    expr: chancery_agent_sync_connected == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Agent {{ $labels.instance }} gets no updates from any server.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryagentdisconnected
# A clock's reading minus the time of the scrape is its offset from Prometheus, whose own error cancels out.
- name: chancery-clocks
  rules:
  - alert: ChanceryReplicaClockSkew
    expr: |-
      max by (job, namespace) (chancery_server_time_seconds - timestamp(chancery_server_time_seconds))
      - min by (job, namespace) (chancery_server_time_seconds - timestamp(chancery_server_time_seconds)) > 5
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The clocks of the servers differ by {{ $value | humanizeDuration }}.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryreplicaclockskew
  - alert: ChanceryAgentClockSkew
    expr: |-
      abs(
        chancery_agent_time_seconds - timestamp(chancery_agent_time_seconds)
        - scalar(quantile(0.5, chancery_server_time_seconds - timestamp(chancery_server_time_seconds)))
      ) > 5
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: >-
        The clock of agent {{ $labels.instance }} differs from the servers' by {{ $value | humanizeDuration }}.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryagentclockskew
  - alert: ChanceryAPIServerClockSkew
    expr: abs(chancery_kube_clock_offset_seconds) > 5
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: >-
        The clock of server {{ $labels.instance }} differs from the API server's by {{ $value | humanizeDuration }}.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chanceryapiserverclockskew
# These need kube-state-metrics. A CronJob that has never succeeded has no time of its last success.
- name: chancery-backups
  rules:
  - alert: ChanceryBackupFailing
    expr: |-
      max by (namespace) (kube_cronjob_status_last_schedule_time{cronjob="chancery-backup"})
      > (
        max by (namespace) (kube_cronjob_status_last_successful_time{cronjob="chancery-backup"})
        or max by (namespace) (kube_cronjob_created{cronjob="chancery-backup"})
      )
    for: 30m
    labels: {severity: warning}
    annotations:
      summary: The last scheduled backup of the CA did not succeed.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chancerybackupfailing
  - alert: ChanceryBackupStale
    expr: |-
      time() - (
        max by (namespace) (kube_cronjob_status_last_successful_time{cronjob="chancery-backup"})
        or max by (namespace) (kube_cronjob_created{cronjob="chancery-backup"})
      ) > 26 * 3600
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The CA has not been backed up for more than 26 hours.
      runbook_url: https://github.com/chancery-project/chancery/blob/v0.10.0/docs/reference/alerts.md#chancerybackupstale
