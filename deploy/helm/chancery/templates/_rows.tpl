{{- /* The Secrets that may hold the shards of machines and registrations. Servers create them on first use. */}}
{{- define "chancery.rowSecrets" -}}
{{- $names := list }}
{{- range until 128 }}{{ $names = append $names (printf "chancery-state-rows-%d" .) }}{{ end }}
{{- toJson $names }}
{{- end }}

{{- /* The Secrets that may continue the backup in restoreFrom. */}}
{{- define "chancery.restoreParts" -}}
{{- $names := list }}
{{- range untilStep 1 64 1 }}{{ $names = append $names (printf "%s-%02d" $.Values.restoreFrom .) }}{{ end }}
{{- toJson $names }}
{{- end }}
