{{- if include "chancery.injection" . }}
# Warns of injection labels that have no effect. The API server evaluates this itself, and it rejects nothing.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: chancery-inject
  labels: {{ include "chancery.labels" (list $) }}
spec:
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}
    - {apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [namespaces]}
    - apiGroups: [apps, batch]
      apiVersions: [v1]
      operations: [CREATE, UPDATE]
      resources: [deployments, statefulsets, daemonsets, jobs, cronjobs]
  variables:
  - name: metadata # on which the label counts
    expression: >-
      request.kind.group == '' ? dyn(object).metadata :
      request.kind.kind == 'CronJob' ? dyn(object).spec.jobTemplate.spec.template.?metadata.orValue({}) :
      dyn(object).spec.template.?metadata.orValue({})
  - name: labels
    expression: variables.metadata.?labels.orValue({})
  - name: annotations
    expression: variables.metadata.?annotations.orValue({})
  - name: misspelled
    expression: >-
      (variables.labels.map(k, k) + variables.annotations.map(k, k)).filter(k, k != 'chancery.dev/inject' &&
      k.matches('(?i)ancery|cha.{0,3}ery|chan.{0,3}y|chancer') && k.matches('(?i)inj|ijn|ject|in.?ect'))
  validations:
  - expression: "!('chancery.dev/inject' in variables.labels) ||
      variables.labels['chancery.dev/inject'] in ['enabled', 'disabled']"
    message: the label chancery.dev/inject must be enabled or disabled
  - expression: size(variables.misspelled) == 0
    messageExpression: string(variables.misspelled[0]) + ' has no effect; use the label chancery.dev/inject'
  - expression: "!('chancery.dev/inject' in variables.annotations)"
    message: chancery.dev/inject has no effect as an annotation; make it a label
  - expression: >-
      request.kind.group == '' || 'chancery.dev/inject' in variables.labels ||
      !('chancery.dev/inject' in object.metadata.?labels.orValue({}) ||
      'chancery.dev/inject' in object.metadata.?annotations.orValue({}))
    message: chancery.dev/inject has no effect on a workload; make it a label of the pod template
  - expression: variables.annotations[?'chancery.dev/key-type'].orValue('') in ['', 'p256', 'p384', 'rsa']
    message: the annotation chancery.dev/key-type must be p256, p384 or rsa, or the pod gets no SVID
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: chancery-inject
  labels: {{ include "chancery.labels" (list $) }}
spec:
  policyName: chancery-inject
  validationActions: [Warn]
{{- end }}
