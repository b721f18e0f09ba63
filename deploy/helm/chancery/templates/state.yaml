{{- /*
Takes (list . KIND). Helm refuses to install over the policy that another installation left behind, and that policy may
name other namespaces. A hook replaces it.
*/}}
{{- define "chancery.keepPolicy" -}}
{{ include "chancery.keep" . }}
{{- if include "chancery.leftBehind" (append . "chancery-keep") }}
helm.sh/hook: pre-install,pre-upgrade
helm.sh/hook-weight: "2" # after the Job, which may refuse the command
{{- end }}
{{- end }}

{{- if include "chancery.servers" . }}
{{- /* Under Helm, the hook in prepare.yaml creates this namespace, and no release owns it. */}}
{{- if include "chancery.rendered" . }}
apiVersion: v1
kind: Namespace
metadata:
  name: {{ .Values.stateNamespace | quote }}
  labels: {{ include "chancery.labels" (list $ (dict "pod-security.kubernetes.io/enforce" "restricted" "chancery.dev/keep" "true")) }}
  annotations:
    argocd.argoproj.io/sync-wave: "-2"
    {{- include "chancery.keep" . | nindent 4 }}
{{- end }}
{{- if include "chancery.protects" . }}
---
# Deleting a namespace, the sealing key or the state would destroy the CA, and kubectl ignores the annotations that keep
# an object.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: chancery-keep
  labels: {{ include "chancery.labels" (list $ (dict "chancery.dev/keep" "true")) }}
  annotations: {{- include "chancery.keepPolicy" (list . "ValidatingAdmissionPolicy") | nindent 4 }}
spec:
  failurePolicy: Ignore # it covers all namespaces, and a fault in it must not keep others from being deleted
  matchConstraints:
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [DELETE], resources: [namespaces, secrets]}
    - apiGroups: [apiextensions.k8s.io]
      apiVersions: [v1]
      operations: [DELETE]
      resources: [customresourcedefinitions]
  {{- /*
  The names come from oldObject, because the request to delete a collection has none. The servers delete the keys that
  a rotation has retired from the key store keys.secrets.
  */}}
  matchConditions:
  - name: not-another-secret
    expression: >-
      request.resource.resource != "secrets" ||
      oldObject.metadata.name.matches("^chancery-(sealing-key|state|state-notes|state-rows-[0-9]+)$") ||
      (oldObject.metadata.name.startsWith("chancery-key-") &&
      !request.userInfo.username.matches("^system:serviceaccount:[^:]+:chancery$"))
  variables:
  - {name: isSecret, expression: request.resource.resource == "secrets"}
  - name: kept # the object itself, or a Secret's namespace
    expression: >-
      [variables.isSecret ? dyn(namespaceObject.metadata) : dyn(oldObject.metadata)].exists(m,
      m.name in {{ list .Release.Namespace .Values.stateNamespace (include "chancery.backupNamespace" .) | toJson }} ||
      (has(m.labels) && "chancery.dev/keep" in m.labels))
  validations:
  - expression: variables.isSecret || !variables.kept
    reason: Forbidden
    message: deleting it can destroy Chancery's CA or policies; see docs/install/helm.md#delete-the-ca
  - expression: >-
      !variables.isSecret || !variables.kept ||
      oldObject.metadata.?annotations[?"chancery.dev/allow-deletion"].orValue("") == "true"
    reason: Forbidden
    message: >-
      deleting it can destroy Chancery's CA; to delete it anyway, first annotate it with
      chancery.dev/allow-deletion=true; see docs/install/helm.md#delete-the-ca
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: chancery-keep
  labels: {{ include "chancery.labels" (list $ (dict "chancery.dev/keep" "true")) }}
  annotations: {{- include "chancery.keepPolicy" (list . "ValidatingAdmissionPolicyBinding") | nindent 4 }}
spec:
  policyName: chancery-keep
  validationActions: [Deny]
{{- end }}
{{- end }}
