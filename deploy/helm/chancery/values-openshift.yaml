# Values for OpenShift (docs/install/platforms.md).
openshift: true
networkPolicy:
  metricsNamespace: openshift-user-workload-monitoring
