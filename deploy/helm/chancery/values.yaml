# The image. A packaged chart has its release's; in a checkout, set the one that `make image` built.
image: ""
imagePullPolicy: IfNotPresent
# Each must exist in the release's namespace, in agent.namespace and in namespaces with injected pods.
imagePullSecrets: []
# Added to each of the chart's objects and pods, beside the standard labels. They do not change any selector.
commonLabels: {}

# To change it after the first install, first migrate with server.config.rotation.replace
# (docs/operate/rotation.md#from-the-config).
trustDomain: cluster.local
# The DNS domain of Services.
clusterDomain: cluster.local
# Holds only the CA's state, apart from the sealing key. It is created once and never deleted.
stateNamespace: chancery-state
# Finishes an upgrade: the servers raise the state to this format, and releases that cannot read it no longer start
# (docs/install/upgrades.md#upgrade). 0 keeps the stored format. A new installation starts with the newest.
stateFormat: 0
# Accepts an upgrade that removes a feature in use, or that meets outdated proxies. The refusal prints the value, which
# fits only that one change (docs/install/helm.md#features-in-use).
force: ""
# Render for OpenShift (docs/install/platforms.md): true, false, or auto for true if the cluster has its API.
openshift: auto

# Refuse the deletion of the namespaces with the CA's key, state and backups, of the Secrets with its keys and state,
# and of the chart's CRDs (docs/install/helm.md#delete-the-ca). Once installed, this admission policy stays until you
# delete it.
protectNamespaces: true

logging:
  # Of servers and agents: debug, info, warn or error.
  level: info
  # text or json.
  format: text
  # The servers also write their audit records to standard output, as JSON (docs/operate/log.md).
  audit: false

# Scheduled backups of the state, as Secrets (docs/operate/recovery.md). They do not include the sealing key.
backup:
  enabled: true
  # Cron syntax, in UTC. The alert ChanceryBackupStale expects at least one backup a day.
  schedule: "17 * * * *"
  # How many to keep.
  keep: 48
  # Holds only the backups. Uninstalling keeps it.
  namespace: chancery-backups
  createNamespace: true
# A Secret in the release's namespace with a backup to restore (docs/operate/recovery.md). With it, no CA is ever
# created. The backup is restored once, and undoes no change unless you choose that, so the value can stay set.
restoreFrom: ""
# A Secret in the release's namespace that describes the theft of a server. The upgrade then replaces the CA's keys
# (docs/security/stolen-server.md). Each name is used once, so the value can stay set.
recoverFrom: ""

# The server's entry in `clusters` (docs/reference/config.md).
cluster:
  name: Kubernetes
  # The issuer of service-account tokens. Empty: that of the server's own token.
  issuer: ""
  # When to ask the API server about a token: never, always, or fallback for unknown keys and issuers, as on EKS.
  tokenReview: fallback
  # How long into an API server outage known pods still get certificates (docs/operate/outages.md). Empty: 24h.
  maxOutage: ""
  # Other node agents as NAMESPACE/SERVICEACCOUNT, besides ours and the ztunnel of istio.enabled.
  nodeAgents: []

# Further clusters that these servers serve, and that run agents alone (docs/clusters/one-ca.md). Each has:
#   name: its cluster.name
#   issuer: that of its service-account tokens
#   kubeconfigSecret: a Secret in the release's namespace, with the key `kubeconfig`
#   nodeAgents: optional, as NAMESPACE/SERVICEACCOUNT; the default is ours in agent.namespace
#   network: optional, for ztunnel
#   clusterSPIFFEIDs: optional, like spire.clusterSPIFFEIDs.config
remoteClusters: []
# The servers of another cluster, with server.enabled=false.
remoteServers:
  # Their gRPC addresses, as HOST:PORT.
  addresses: []
  # Their injection webhook, such as https://ca.example.org:10250. Its host must be in their
  # server.externalService.names.
  injectionURL: ""

# `kubectl chancery`, with the ClusterRoles chancery-viewer and chancery-admin (docs/operate/admin.md).
admin:
  enabled: true
  # Kubernetes users and groups to bind to each role. Cluster admins need no binding.
  admins: {users: [], groups: []}
  viewers: {users: [], groups: []}

# Secure naming from Services and pods (docs/traffic/naming.md).
naming:
  enabled: true
# Istio's security policies from the API server (docs/traffic/policy.md). The CRDs need not be installed.
policy:
  enabled: true
  # Leave this off beside an istiod, which writes the same status.
  writeStatus: false
  # Reject invalid objects at admission: true, false, or auto for true with mesh.installCRDs or kuma.installCRDs, whose
  # kinds it then covers too. With mesh.enabled alone, auto only warns. linkerd.enabled implies true. Unless it is false, the
  # webhook also warns about mistakes with a pod's volume, or with the annotation chancery.dev/reload.
  webhook: auto
  # Its policies and DestinationRules apply to the whole mesh. Empty: istio-system.
  rootNamespace: ""
  # With mesh.enabled, create that namespace unless it exists. Uninstalling keeps it.
  createRootNamespace: true

# JWT-SVIDs (docs/identities/jwt.md).
jwt:
  enabled: false
  # Keys of the group `jwt` (docs/reference/config.md). With an issuer, the Service chancery-oidc:8081 serves OIDC
  # discovery, so discovery.listen has no effect.
  config: {}

# DNS names and common names for pods that opt in, and for registrations (docs/traffic/naming.md#dns-names-for-pods). The servers then
# read Services, webhook configurations, CRDs and APIServices.
dnsNames:
  enabled: false
  # Keys of the group `dnsNames` (docs/reference/config.md), such as allow.
  config: {}

# An issuer for cert-manager, for certificates in Secrets (docs/identities/secrets.md). cert-manager may be installed
# before or after. A CA that an earlier release created also needs stateFormat=15, which ends the rollback.
certManager:
  enabled: false
  # The longest lifetime of a certificate. Empty: 2160h, which is also the limit.
  maxDuration: ""
  # How many Certificates a namespace may have. 0: 200.
  quota: 0
  # DNS names that a namespace may have besides its own, such as {namespace: ingress, names: ["*.example.org"]}.
  grants: []
  # The cluster whose Certificates are issued. Empty: this one. One of remoteClusters needs certManager.enabled too.
  cluster: ""
  # The service accounts, as NAMESPACE/NAME, that may approve requests. Empty: every service account that may already
  # update the status of CertificateRequests, such as cert-manager's in any namespace.
  approvers: []

# Let the servers evict the pods that ask for it with the annotation chancery.dev/reload
# (docs/install/helm.md#allow-restarts). A CA that an earlier release created also needs stateFormat=15, which ends the
# rollback. The group's other keys, such as maxConcurrent and timeout, go into server.config.restarts.
restarts:
  enabled: false
  # The only namespaces in which the servers get that right. They must exist. Empty: all.
  namespaces: []

# The service registry, from which agents configure Envoy proxies (docs/traffic/proxy.md#how-the-proxy-finds-services).
mesh:
  enabled: false
  # Install CRDs for the kinds of Istio that Chancery reads. Leave this off if the cluster has Istio's.
  # Uninstalling keeps them.
  installCRDs: false
  # Let connections to addresses outside the registry leave a proxy unchanged. Otherwise they are closed.
  # auto: true, but you must choose true or false before you enforce Kuma's permissions.
  passthrough: auto
  # Let proxies fail over to other clusters for global Services (docs/clusters/layouts.md#global-services).
  global:
    # The clusters that take part, including this one. Each has:
    #   name: its cluster.name or, if it has its own CA, its name at the parent
    #   podRanges: the networks of its pods, such as [10.1.0.0/16]
    #   server: the HOST:PORT of its server.externalService, unless these servers serve it
    clusters: []
  # Other keys of the group `mesh` (docs/reference/config.md), such as ztunnel or egressNamespaces.
  config: {}
  # Add a proxy to pods that opt in (docs/traffic/injection.md). Needs agent.enabled and policy.enabled.
  injection:
    enabled: true
    # Who installs a pod's traffic rules. node: the agent, so that pods pass the restricted Pod Security Standard.
    # pod: an init container with root and NET_ADMIN.
    capture: node
    proxyImage: envoyproxy/envoy:v1.40.2
    # Each proxy serves counters by peer identity to any caller, on port 15021 (docs/traffic/injection.md#proxy-metrics).
    metrics: false
    # The least that each proxy logs: all, or exceptions for only refusals, failures, plaintext and audits
    # (docs/traffic/proxy.md#access-logs).
    accessLog: all
    # Of chancery-proxy and chancery-init. chancery-drain gets less (docs/traffic/injection.md#resources).
    resources:
      requests: {cpu: 50m, memory: 64Mi}
      limits: {memory: 512Mi}

# Linkerd's policies from the API server (docs/move-in/linkerd.md). Needs policy.enabled.
linkerd:
  enabled: false
  # Install the CRDs of policy.linkerd.io. Leave this off if the cluster has Linkerd's. Uninstalling keeps them. The
  # Gateway API's CRDs are never installed.
  installCRDs: false
  # Turn this off while Linkerd's policy controller runs. A route attaches only once one of the two has accepted it.
  writeStatus: true
  # Serve identities and policies to Linkerd proxies at chancery-linkerd:8080.
  proxies: true
  # Point new Linkerd proxies at that address (docs/move-in/linkerd.md): none, identity for their
  # certificates, or all for their policies too.
  redirect: none
  # Other keys of the group `linkerd` (docs/reference/config.md), such as defaultPolicy.
  config: {}

# Kuma's permissions for external services (docs/integrations/kuma.md). Turn them on with mesh.config.kuma.mode.
kuma:
  # Install the CRDs of kuma.io that Chancery reads. Leave this off if the cluster has Kuma's. Uninstalling keeps them.
  installCRDs: false

# Run pods that were written for SPIRE's chart (docs/move-in/spire.md#move-pods).
spire:
  # Also register the CSI driver as csi.spiffe.io. Remove SPIRE's driver first.
  csiDriver: false
  # Also give the agent's socket the names spire-agent.sock, socket and api.sock.
  socketNames: false
  # Give pods the IDs that ClusterSPIFFEID objects describe. Their DNS names need dnsNames.enabled.
  clusterSPIFFEIDs:
    enabled: false
    # Install the CRD. Leave this off if the cluster has SPIRE's. Uninstalling keeps it.
    installCRD: false
    # Keys of a cluster's `clusterSPIFFEIDs` (docs/reference/config.md), such as className.
    config: {}

# Replace istiod's CA (docs/move-in/istio.md). A running mesh also needs server.cacertsSecret.
istio:
  enabled: false
  # Where istiod runs. It must exist.
  namespace: istio-system
  # Empty: the same as istiod's. Its service account `ztunnel` becomes a node agent.
  ztunnelNamespace: ""
  # The audience of the tokens that Istio's proxies send: Istio's global.sds.token.aud. Empty: istio-ca.
  tokenAudience: ""
  # Revisions and tags, and other names by which proxies reach istiod.
  revisions: []
  dnsNames: []
  # Give sidecars CRLs, so that they reject revoked certificates. Read docs/move-in/istio.md first: the TLS that
  # sidecars originate to outside hosts then fails.
  sidecarCRLs: false
  # Give sidecars no CRLs, even if server.cacertsSecret has a ca-crl.pem.
  noSidecarCRLs: false

# Metrics Services, ServiceMonitors, alerts and a Grafana dashboard (docs/reference/alerts.md). The ServiceMonitors and
# the PrometheusRule are left out if the cluster lacks their CRDs. Also set networkPolicy.metricsNamespace.
monitoring:
  enabled: false
  # Labels of the ServiceMonitors and the PrometheusRule, by which your Prometheus selects them.
  labels: {}
  # How often to scrape: 1s to 99s, 1m or 2m.
  interval: 30s
  alerts:
    enabled: true
    # Names of alerts to leave out.
    disabled: []
    # Codes in docs/reference/findings.md for which ChanceryFinding does not fire.
    ignoredFindings: []
    # Added to every alert, such as for routing.
    labels: {}
    # Where your copy of docs/reference/alerts.md is served. Empty: the project's.
    runbookURL: ""
  # A ConfigMap for Grafana's dashboard sidecar.
  dashboard:
    enabled: true
    # Empty: the release's.
    namespace: ""
    labels: {grafana_dashboard: "1"}
    annotations: {}

networkPolicy:
  enabled: true
  # Pods of this namespace may read the servers' and agents' metrics.
  metricsNamespace: monitoring
  # Servers may reach these TCP ports, besides DNS, the API server and the addresses in their config
  # (docs/install/platforms.md). Add those of JWKS URLs, and with `helm template` that of the API server.
  egressPorts: [443, 6443, 8443]
  # More rules for the servers' NetworkPolicy.
  extraIngress: []
  extraEgress: []

server:
  # false installs agents alone, for the servers in remoteServers.
  enabled: true
  replicas: 3
  # Merged over the generated server.yaml (docs/reference/config.md). `parent`, `keys` and `previous` are sources of the
  # root, and get their permissions, tokens and egress ports from the chart. `rotation.replace` replaces the root, such
  # as with {root: ID, with: generate}. Keep the old source until that rotation is done and needs no undo
  # (docs/operate/rotation.md#from-the-config).
  config: {}
  # Files beside server.yaml, by name, such as new-root.pem for config.rotation.replace.with. They are stored in a
  # ConfigMap, so mount secrets with extraVolumes instead.
  configFiles: {}
  # The pods' ports. Managed control planes can often reach only 443 and 10250, so the two webhooks use those.
  ports: {grpc: 8443, metrics: 9443, injection: 10250, policy: 443}
  # The Service chancery-external, for machines (docs/identities/machines.md#join-and-serve) and other clusters
  # (docs/clusters/layouts.md). TLS must pass through.
  externalService:
    # LoadBalancer or NodePort. Empty: no Service.
    type: ""
    # Its DNS names or IP addresses, for the servers' certificate.
    names: []
    # 0: any free port.
    nodePort: 0
    loadBalancerSourceRanges: []
    annotations: {}
  # A Secret in the release's namespace with an existing CA, in the layout of Istio's `cacerts` or of cert-manager. It
  # is mounted at /etc/chancery/cacerts. The first install adopts its root, and a new root in it starts a rotation.
  # Remove the value only after a rotation to another source. Also set server.config.siblings, to [] if no other CA
  # issues under that root (docs/operate/revocation.md#several-cas-under-one-root).
  cacertsSecret: ""
  # To change cacertsSecret to another Secret, name the old one here until its issuer is replaced.
  previousCacertsSecret: ""
  # The string "1.2" (--set-string) admits Istio's FIPS builds. Empty: 1.3.
  minTLSVersion: ""
  # Path of a root whose key is kept elsewhere, for config.parent. Only the first install reads it. Mount it with
  # extraVolumes, or put it into configFiles, which are in /etc/chancery/config.
  rootFile: ""
  # From `chancery downstream add` at a parent CA, which prints all values that it needs (docs/clusters/layouts.md).
  # To keep it out of the values, create the Secret chancery-join-token with the key `token` instead.
  joinToken: ""
  # For each server's audit log and issuance log. Kubernetes does not allow changing these in an upgrade.
  storage:
    size: 10Gi
    className: ""
  serviceAccountAnnotations: {}
  # The limit holds 150,000 pods. Raise the requests with the cluster's size (docs/operate/performance.md#sizing).
  resources:
    requests: {cpu: 100m, memory: 64Mi}
    limits: {memory: 1Gi}
  # Empty: none. The chart's Jobs use it too, unless it is a system class.
  priorityClassName: system-cluster-critical
  nodeSelector: {kubernetes.io/os: linux}
  tolerations: []
  # Each key replaces that of the default, a podAntiAffinity that prefers separate nodes.
  affinity: {}
  # Run the Jobs that can read the sealing key only on a node that has a server (docs/install/state.md).
  # Turn this off where a node runs one pod, as on Fargate.
  colocateJobs: true
  # Empty: prefer separate zones.
  topologySpreadConstraints: []
  # Each key replaces that of the defaults, which meet the restricted Pod Security Standard. They apply to Jobs too.
  podSecurityContext: {}
  securityContext: {}
  # Such as the credentials of a cloud KMS (docs/install/platforms.md).
  env: []
  envFrom: []
  # Of the StatefulSet, and of the pods of servers and Jobs.
  labels: {}
  podLabels: {}
  podAnnotations: {}
  extraVolumes: []
  extraVolumeMounts: []

agent:
  enabled: true
  # Agents need the privileged Pod Security Standard, so they have their own namespace.
  namespace: chancery-agents
  createNamespace: true
  kubeletDir: /var/lib/kubelet
  # While a node's agent is replaced, its pods keep their SVIDs, and its new pods wait.
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 10%}
  # Service accounts, as NAMESPACE/NAME, whose pods may get the SVIDs of all pods of their node
  # (docs/integrations/envoy.md#the-broker-api).
  brokers: []
  # Merged over the generated agent.yaml (docs/reference/config.md).
  config: {}
  resources:
    requests: {cpu: 20m, memory: 48Mi}
    limits: {memory: 256Mi}
  # The files of the pods' volumes count against this limit (docs/identities/files.md#memory).
  csiResources:
    requests: {cpu: 5m, memory: 16Mi}
    limits: {memory: 256Mi}
  ports: {metrics: 9444}
  # Empty: none.
  priorityClassName: system-node-critical
  nodeSelector: {kubernetes.io/os: linux}
  tolerations:
  - operator: Exists
  # Each key replaces that of the default, a nodeAffinity that excludes Fargate and virtual nodes.
  affinity: {}
  # Each key replaces that of the defaults. securityContext, env and envFrom do not apply to the CSI driver's container.
  podSecurityContext: {}
  securityContext: {}
  env: []
  envFrom: []
  # Of the DaemonSet and of its pods.
  labels: {}
  podLabels: {}
  podAnnotations: {}
  extraVolumes: []
  extraVolumeMounts: []
