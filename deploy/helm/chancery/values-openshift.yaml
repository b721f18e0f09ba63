# Values for OpenShift (docs/integrations/platforms.md).
openshift: true
networkPolicy:
  metricsNamespace: openshift-user-workload-monitoring
