apiVersion: v1
kind: Namespace
metadata:
  name: chancery
  labels: {pod-security.kubernetes.io/enforce: restricted}
---
{apiVersion: v1, kind: Namespace, metadata: {name: chancery-state}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: linkerd}}
---
# It has no ResourceQuota, like the release's namespace before the first install.
apiVersion: v1
kind: Namespace
metadata:
  name: restricted
  labels: {pod-security.kubernetes.io/enforce: restricted}
---
# An API server and DNS pods on unusual ports.
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: kubernetes, namespace: default}
addressType: IPv4
ports: [{name: https, port: 16443}]
---
apiVersion: v1
kind: Service
metadata: {name: kube-dns, namespace: kube-system}
spec:
  clusterIP: None
  ports:
  - {name: dns, protocol: UDP, port: 53, targetPort: 8053}
  - {name: dns-tcp, port: 53, targetPort: dns-tcp}
  - {name: metrics, port: 9153}
---
# The policies below apply to pods with the label `platform`.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: autopilot}
spec:
  matchConstraints:
    objectSelector: {matchLabels: {platform: autopilot}}
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
  validations:
  - message: Autopilot forbids host access
    expression: >-
      !object.spec.?hostPID.orValue(false) && !object.spec.?hostNetwork.orValue(false) &&
      object.spec.?volumes.orValue([]).all(v, !has(v.hostPath)) &&
      (object.spec.containers + object.spec.?initContainers.orValue([])).all(c,
        !c.?securityContext.?privileged.orValue(false) && !c.?securityContext.?capabilities.?add.hasValue())
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: autopilot}
spec: {policyName: autopilot, validationActions: [Deny]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "system:openshift:scc:privileged"}
rules:
- {apiGroups: [security.openshift.io], resources: [securitycontextconstraints], resourceNames: [privileged], verbs: [use]}
---
# A pod must fit restricted-v2, which assigns its IDs, unless its service account may use the privileged SCC.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: openshift}
spec:
  matchConstraints:
    objectSelector: {matchLabels: {platform: openshift}}
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
  variables:
  - name: privileged
    expression: >-
      authorizer.serviceAccount(request.namespace, object.spec.?serviceAccountName.orValue('default'))
      .group('security.openshift.io').resource('securitycontextconstraints').namespace(request.namespace)
      .name('privileged').check('use').allowed()
  - name: restricted
    expression: >-
      !object.spec.?hostPID.orValue(false) && object.spec.?volumes.orValue([]).all(v, !has(v.hostPath)) &&
      !object.spec.?securityContext.?runAsUser.hasValue() && !object.spec.?securityContext.?fsGroup.hasValue() &&
      !object.spec.?securityContext.?seLinuxOptions.hasValue() &&
      (object.spec.containers + object.spec.?initContainers.orValue([])).all(c,
        !c.?securityContext.?privileged.orValue(false) && !c.?securityContext.?runAsUser.hasValue())
  validations:
  - {message: no SCC admits the pod, expression: variables.restricted || variables.privileged}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: openshift}
spec: {policyName: openshift, validationActions: [Deny]}
