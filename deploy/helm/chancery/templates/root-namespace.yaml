{{- /*
The namespace of mesh-wide policies, unless something else provides it. A rendered chart cannot look for it, and creates
it only with the CRDs, which means that the cluster has no Istio.
*/}}
{{- $name := ((include "chancery.serverConfig" . | fromYaml).policy).rootNamespace | default "istio-system" }}
{{- $own := list .Release.Namespace .Values.agent.namespace .Values.stateNamespace (include "chancery.backupNamespace" .) }}
{{- if and (.Values.mesh).enabled .Values.policy.enabled (dig "createRootNamespace" true .Values.policy)
  (not (has $name $own)) }}
{{- $existing := (lookup "v1" "Namespace" "" $name).metadata | default dict }}
{{- $owner := $existing.annotations | default dict }}
{{- $owned := and (eq (get $owner "meta.helm.sh/release-name") .Release.Name)
  (eq (get $owner "meta.helm.sh/release-namespace") .Release.Namespace) }}
{{- if and (or (not $existing) $owned) (or (not (include "chancery.rendered" .)) (include "chancery.meshCRDs" .)) }}
apiVersion: v1
kind: Namespace
metadata:
  name: {{ quote $name }}
  labels: {chancery.dev/keep: "true"}
  annotations: {{- include "chancery.keep" . | nindent 4 }}
{{- end }}
{{- end }}
