{{- $service := .Values.server.externalService | default dict }}
{{- if and $service.type (include "chancery.servers" .) }}
apiVersion: v1
kind: Service
metadata:
  name: chancery-external
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "chancery.labels" (list $) }}
  {{- with $service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ $service.type }}
  {{- with $service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector: {app.kubernetes.io/name: chancery}
  ports:
  - name: grpc
    port: 8443
    targetPort: grpc
    {{- with $service.nodePort }}
    nodePort: {{ int . }}
    {{- end }}
  {{- if and .Values.remoteClusters (include "chancery.injection" .) }}
  - {name: inject, port: 10250, targetPort: inject}
  {{- end }}
{{- end }}
