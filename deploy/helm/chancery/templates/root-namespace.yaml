{{- /*
The namespace of mesh-wide policies, unless it exists. Under Helm it is a hook, so that the release does not own it:
Helm 3 cannot roll back to a revision with an object that it has kept. A rendered chart cannot look for the namespace,
and creates it only with the CRDs, which means that the cluster has no Istio.
*/}}
{{- $name := ((include "chancery.serverConfig" . | fromYaml).policy).rootNamespace | default "istio-system" }}
{{- $own := list .Release.Namespace .Values.agent.namespace .Values.stateNamespace (include "chancery.backupNamespace" .) }}
{{- $rendered := include "chancery.rendered" . }}
{{- if and (.Values.mesh).enabled .Values.policy.enabled (dig "createRootNamespace" true .Values.policy)
  (not (has $name $own)) (not (lookup "v1" "Namespace" "" $name)) (or (not $rendered) (include "chancery.meshCRDs" .)) }}
apiVersion: v1
kind: Namespace
metadata:
  name: {{ quote $name }}
  labels: {{ include "chancery.labels" (list $ (dict "chancery.dev/keep" "true")) }}
  annotations:
    {{- include "chancery.keep" . | nindent 4 }}
    {{- if not $rendered }}
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "2" # after the Job, which may refuse the command
    helm.sh/hook-delete-policy: hook-failed # the default would first delete a namespace of this name
    {{- end }}
{{- end }}
