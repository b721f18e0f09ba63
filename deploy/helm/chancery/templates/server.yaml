{{- define "chancery.serverContainer" -}}
{{ include "chancery.image" . }}
resources: {{ toJson .Values.server.resources }}
securityContext:
  {{- include "chancery.unprivileged" . | nindent 2 }}
volumeMounts:
- {name: config, mountPath: /etc/chancery/config, readOnly: true}
- {name: sealing-key, mountPath: /etc/chancery/sealing, readOnly: true}
- {name: data, mountPath: /var/lib/chancery/data}
{{- if .Values.server.cacertsSecret }}
- {name: cacerts, mountPath: /etc/chancery/cacerts, readOnly: true}
{{- end }}
{{- range .Values.server.extraVolumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end }}
{{- $config := include "chancery.serverConfig" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: chancery
  namespace: {{ .Release.Namespace | quote }}
data:
  server.yaml: |
    {{- $config | nindent 4 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: chancery
  namespace: {{ .Release.Namespace | quote }}
  labels: {app.kubernetes.io/name: chancery}
spec:
  replicas: {{ .Values.server.replicas }}
  serviceName: chancery-servers
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: chancery}
  template:
    metadata:
      labels: {app.kubernetes.io/name: chancery}
      annotations: {{ merge (dict "checksum/config" (sha256sum $config)) .Values.server.podAnnotations | toJson }}
    spec:
      serviceAccountName: chancery
      automountServiceAccountToken: true
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      {{- include "chancery.scheduling" .Values.server | nindent 6 }}
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch # Always would make the log's key group-readable, which the server rejects
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: chancery}
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels: {app.kubernetes.io/name: chancery}
      initContainers:
      - name: init
        args: [bootstrap, init, -c, /etc/chancery/config/server.yaml, --root, {{ .Values.server.rootFile | quote }}]
        {{- include "chancery.serverContainer" . | nindent 8 }}
      containers:
      - name: server
        args: [server, -c, /etc/chancery/config/server.yaml]
        ports:
        - {name: grpc, containerPort: 8443}
        - {name: metrics, containerPort: 9443}
        {{- if include "chancery.admin" . }}
        - {name: admin, containerPort: {{ ($config | fromYaml).adminListen | default "8445" | splitList ":" | last }}}
        {{- end }}
        {{- if include "chancery.webhook" . }}
        - {name: webhook, containerPort: 9444}
        {{- end }}
        {{- if include "chancery.injection" . }}
        - {name: inject, containerPort: 9445}
        {{- end }}
        {{- if include "chancery.linkerdProxies" . }}
        - {name: linkerd, containerPort: 8080}
        {{- end }}
        startupProbe:
          httpGet: {path: /healthz, port: metrics}
          periodSeconds: 2
          failureThreshold: 150
        livenessProbe:
          httpGet: {path: /healthz, port: metrics}
          periodSeconds: 10
          timeoutSeconds: 5
          failureThreshold: 6
        readinessProbe:
          httpGet: {path: /readyz, port: metrics}
          periodSeconds: 2
          timeoutSeconds: 5
        {{- include "chancery.serverContainer" . | nindent 8 }}
      volumes:
      - name: config
        configMap: {name: chancery}
      - name: sealing-key
        secret: {secretName: chancery-sealing-key, defaultMode: 0400}
      {{- with .Values.server.cacertsSecret }}
      - name: cacerts
        secret: {secretName: {{ quote . }}, defaultMode: 0400}
      {{- end }}
      {{- range .Values.server.extraVolumes }}
      - {{ toJson . }}
      {{- end }}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: {{ .Values.server.storage.size | quote }}}
      {{- with .Values.server.storage.className }}
      storageClassName: {{ quote . }}
      {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: chancery
  namespace: {{ .Release.Namespace | quote }}
spec:
  selector: {app.kubernetes.io/name: chancery}
  ports:
  - {name: grpc, port: 8443, targetPort: grpc}
---
apiVersion: v1
kind: Service
metadata:
  name: chancery-servers
  namespace: {{ .Release.Namespace | quote }}
spec:
  clusterIP: None
  selector: {app.kubernetes.io/name: chancery}
  ports:
  - {name: grpc, port: 8443, targetPort: grpc}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: chancery
  namespace: {{ .Release.Namespace | quote }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: chancery}
