# Values for GKE Autopilot (docs/install/platforms.md).

# Autopilot forbids the node agent's privileges. Pods run the agent as a sidecar instead.
agent:
  enabled: false
mesh:
  injection:
    enabled: false

server:
  # Autopilot adds nodes as needed, and may lower a limit to its request.
  resources:
    requests: {cpu: 250m, memory: 512Mi}
    limits: {memory: 512Mi}
  config:
    publishing:
      configMaps:
        # Autopilot denies writes to its own namespaces. Add any other that `kubectl chancery status` reports.
        namespaceSelector: >-
          !addonmanager.kubernetes.io/mode, kubernetes.io/metadata.name notin (kube-system, gke-gmp-system,
          gke-managed-checkpointing, gke-managed-cim, gke-managed-filestorecsi, gke-managed-lustrecsi,
          gke-managed-networking-dra-driver, gke-managed-parallelstorecsi, gke-managed-system,
          gke-managed-volumepopulator)
