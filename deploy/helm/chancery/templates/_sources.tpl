{{/* The sources of roots and issuers. Each is read from the final config, and also from its group `previous`. */}}

{{/* Returns a JSON object of the Secrets with plugged-in files, by the name of their volume and directory. */}}
{{- define "chancery.issuerSecrets" -}}
{{- $secrets := dict }}
{{- with .Values.server.cacertsSecret }}{{ $_ := set $secrets "cacerts" . }}{{ end }}
{{- with .Values.server.previousCacertsSecret }}{{ $_ := set $secrets "previous-cacerts" . }}{{ end }}
{{- toJson $secrets }}
{{- end }}

{{/* Without subPath, so that the kubelet passes a changed Secret on to a running server. */}}
{{- define "chancery.issuerMounts" -}}
{{- range $name, $secret := include "chancery.issuerSecrets" . | fromJson }}
- {name: {{ $name }}, mountPath: /etc/chancery/{{ $name }}, readOnly: true}
{{- end }}
{{- end }}

{{/* Optional, so that a deleted Secret does not stop a server whose issuer is elsewhere. */}}
{{- define "chancery.issuerVolumes" -}}
{{- range $name, $secret := include "chancery.issuerSecrets" . | fromJson }}
- name: {{ $name }}
  secret: {secretName: {{ quote $secret }}, defaultMode: 0400, optional: true}
{{- end }}
{{- end }}

{{- define "chancery.parentTokenFile" -}}
/etc/chancery/parent-token/token
{{- end }}

{{- define "chancery.joinTokenFile" -}}
/etc/chancery/join/token
{{- end }}

{{/* "true" if the servers read a join token from the Secret chancery-join-token. */}}
{{- define "chancery.joins" -}}
{{- $config := include "chancery.serverConfig" . | fromYaml }}
{{- if eq ((($config.parent).chancery).joinTokenFile | default "") (include "chancery.joinTokenFile" .) }}true{{ end }}
{{- end }}

{{/* Takes a list of the root context and the merged config, and completes the config's sources in place. */}}
{{- define "chancery.completeSources" -}}
{{- $server := (first .).Values.server }}
{{- $config := last . }}
{{- /* Older guides set issuer.tls to the Secret's directory, which is gone without cacertsSecret. */}}
{{- $dir := "/etc/chancery/cacerts" }}
{{- $mounted := $server.cacertsSecret }}
{{- range $server.extraVolumeMounts }}
{{- if hasPrefix (clean .mountPath) $dir | or (hasPrefix $dir .mountPath) }}{{ $mounted = true }}{{ end }}
{{- end }}
{{- if and (not $mounted) (has $dir (list ($config.issuer).cacerts ($config.issuer).tls)) }}
{{- $_ := unset $config "issuer" }}
{{- end }}
{{- with $server.previousCacertsSecret }}
{{- $previous := $config.previous | default dict }}
{{- $_ := set $previous "issuer" (dict "cacerts" "/etc/chancery/previous-cacerts") }}
{{- $_ := set $config "previous" $previous }}
{{- end }}
{{- range compact (list ($config.parent).chancery (($config.previous).parent).chancery) }}
{{- if not (or .tokenFile .joinTokenFile) }}{{ $_ := set . "tokenFile" (include "chancery.parentTokenFile" $) }}{{ end }}
{{- end }}
{{- end }}

{{/* "true" if a parent Chancery needs the pod's token. */}}
{{- define "chancery.parentToken" -}}
{{- $config := include "chancery.serverConfig" . | fromYaml }}
{{- $files := list (($config.parent).chancery).tokenFile ((($config.previous).parent).chancery).tokenFile }}
{{- if has (include "chancery.parentTokenFile" .) $files }}true{{ end }}
{{- end }}

{{/* Takes a list of clients' configs. Returns a JSON array of the namespaces that they use as the servers' account. */}}
{{- define "chancery.inClusterNamespaces" -}}
{{- $namespaces := list }}
{{- range compact . }}
{{- if and .inCluster .namespace }}{{ $namespaces = append $namespaces .namespace }}{{ end }}
{{- end }}
{{- uniq $namespaces | toJson }}
{{- end }}
