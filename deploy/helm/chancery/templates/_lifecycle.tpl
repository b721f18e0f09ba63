{{/*
"true" under `helm template`, which Argo CD runs too, and empty when Helm itself installs. Whatever applies that output
may neither run hooks first nor delete them.
*/}}
{{- define "chancery.rendered" -}}
{{- if and .Release.IsInstall (not (lookup "v1" "Namespace" "" "kube-system")) }}true{{ end }}
{{- end }}

{{/* The annotations of an object that no uninstall or prune may delete. Also label it chancery.dev/keep. */}}
{{- define "chancery.keep" -}}
helm.sh/resource-policy: keep
argocd.argoproj.io/sync-options: Prune=false,Delete=false
kustomize.toolkit.fluxcd.io/prune: disabled
{{- end }}

{{/* Empty for false. Only an explicit false turns the protection off. */}}
{{- define "chancery.protects" -}}
{{- if ne (toString .Values.protectNamespaces) "false" }}true{{ end }}
{{- end }}

{{/*
Takes (list . KIND NAME) of a Namespace, a CRD, or an admission policy or its binding. "true" if an installation under
another name left it behind, so that Helm would refuse to install over it. A kept CRD may lack the label, and Istio
keeps its own too, so there the namespace of the owner decides. deploy/preflight follows the same rule.
*/}}
{{- define "chancery.leftBehind" -}}
{{- $release := (first .).Release }}
{{- $kind := index . 1 }}
{{- $versions := dict "Namespace" "v1" "CustomResourceDefinition" "apiextensions.k8s.io/v1" }}
{{- $version := get $versions $kind | default "admissionregistration.k8s.io/v1" }}
{{- $meta := (lookup $version $kind "" (last .)).metadata | default dict }}
{{- $annotations := $meta.annotations | default dict }}
{{- $sameNamespace := eq (get $annotations "meta.helm.sh/release-namespace") $release.Namespace }}
{{- $owned := and $sameNamespace (eq (get $annotations "meta.helm.sh/release-name") $release.Name) }}
{{- $ours := or (eq $kind "Namespace") $sameNamespace (hasKey ($meta.labels | default dict) "chancery.dev/keep") }}
{{- if and $ours (not $owned) (eq (get $annotations "helm.sh/resource-policy") "keep") }}true{{ end }}
{{- end }}
