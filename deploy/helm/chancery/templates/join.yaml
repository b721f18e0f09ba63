{{- with .Values.server.joinToken }}
{{- if not (and (include "chancery.servers" $) (include "chancery.joins" $)) }}
{{- fail "server.joinToken needs servers, and the other values that `chancery downstream add` prints" }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: chancery-join-token
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{ include "chancery.labels" (list $) }}
data:
  token: {{ b64enc . }}
{{- end }}
