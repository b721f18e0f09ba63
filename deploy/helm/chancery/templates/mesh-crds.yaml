{{- if include "chancery.meshCRDs" . }}
{{- /* The server validates the spec. A schema would prune a mistyped field, and so allow more than was meant. */}}
{{- $shortNames := dict "AuthorizationPolicy" "ap" "PeerAuthentication" "pa" "RequestAuthentication" "ra"
  "DestinationRule" "dr" "ServiceEntry" "se" "WorkloadEntry" "we" }}
{{- range $name, $kind := dict
  "authorizationpolicies.security.istio.io" "AuthorizationPolicy"
  "peerauthentications.security.istio.io" "PeerAuthentication"
  "requestauthentications.security.istio.io" "RequestAuthentication"
  "destinationrules.networking.istio.io" "DestinationRule"
  "sidecars.networking.istio.io" "Sidecar"
  "serviceentries.networking.istio.io" "ServiceEntry"
  "workloadentries.networking.istio.io" "WorkloadEntry" }}
{{- $parts := splitn "." 2 $name }}
{{- /* If an admin has added the CRDs of Sidecar or the entries, the chart uses them as they are. */}}
{{- $added := false }}
{{- if or (hasSuffix "Entry" $kind) (eq $kind "Sidecar") }}
{{- with (lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" $name).metadata }}
{{- $added = not (hasKey (.labels | default dict) "chancery.dev/keep") }}
{{- end }}
{{- end }}
{{- if not (or $added (include "chancery.leftBehind" (list $ "CustomResourceDefinition" $name))) }}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: {{ $name }}
  labels: {{ include "chancery.labels" (list $ (dict "chancery.dev/keep" "true")) }} # deleting a CRD deletes its objects
  annotations: {{- include "chancery.keep" . | nindent 4 }}
spec:
  group: {{ $parts._1 }}
  scope: Namespaced
  names: {kind: {{ $kind }}, plural: {{ $parts._0 }}, shortNames: [{{ get $shortNames $kind }}]}
  versions:
  {{- range compact (list "v1" "v1beta1" (ternary "v1alpha3" "" (eq $parts._1 "networking.istio.io"))) }}
  - name: {{ . }}
    served: true
    storage: {{ eq . "v1" }}
    subresources: {status: {}}
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec: {type: object, x-kubernetes-preserve-unknown-fields: true}
          status: {type: object, x-kubernetes-preserve-unknown-fields: true}
  {{- end }}
{{- end }}
{{- end }}
{{- end }}
