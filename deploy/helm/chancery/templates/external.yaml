{{- $service := .Values.server.externalService | default dict }}
{{- if $service.type }}
apiVersion: v1
kind: Service
metadata:
  name: chancery-external
  namespace: {{ .Release.Namespace | quote }}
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
{{- end }}
