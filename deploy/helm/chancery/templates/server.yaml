{{- define "chancery.serverContainer" -}}
{{ include "chancery.image" . }}
resources: {{ toJson .Values.server.resources }}
securityContext: {{ include "chancery.securityContext" . }}
{{- $node := dict "name" "CHANCERY_NODE" "valueFrom" (dict "fieldRef" (dict "fieldPath" "spec.nodeName")) }}
{{- $env := append (.Values.server.env | default list) $node }}
{{- if include "chancery.meshCRDs" . }}{{ $env = append $env (dict "name" "CHANCERY_OWNS_MESH_CRDS" "value" "true") }}{{ end }}
{{- if and (include "chancery.volumeWebhook" .) (not (include "chancery.policyWebhook" .)) }}
{{- $env = append $env (dict "name" "CHANCERY_WEBHOOK_ONLY_WARNS" "value" "true") }}
{{- end }}
{{ include "chancery.env" (dict "env" $env "envFrom" .Values.server.envFrom) }}
volumeMounts:
- {name: config, mountPath: /etc/chancery/config, readOnly: true}
- {name: sealing-key, mountPath: /etc/chancery/sealing, readOnly: true}
- {name: data, mountPath: /var/lib/chancery/data}
{{- include "chancery.issuerMounts" . }}
{{- if include "chancery.joins" . }}
- {name: join-token, mountPath: {{ include "chancery.joinTokenFile" . | dir }}, readOnly: true}
{{- end }}
{{- if include "chancery.parentToken" . }}
- {name: parent-token, mountPath: {{ include "chancery.parentTokenFile" . | dir }}, readOnly: true}
{{- end }}
{{- range $i, $_ := .Values.remoteClusters }}
- {name: cluster-{{ $i }}, mountPath: /etc/chancery/clusters/{{ $i }}, readOnly: true}
{{- end }}
{{- range .Values.server.extraVolumeMounts }}
- {{ toJson . }}
{{- end }}
{{- end }}
{{- if include "chancery.servers" . }}
{{- $config := include "chancery.serverConfig" . }}
{{- $ports := include "chancery.serverPorts" . | fromJson }}
{{- $security := include "chancery.podSecurityContext" . | fromJson }}
{{- /* This sysctl is in Kubernetes' safe set, and affects only the pod's own network namespace. */}}
{{- $lowest := 1024 }}
{{- range $ports }}{{ $lowest = min $lowest . }}{{ end }}
{{- $sysctl := "net.ipv4.ip_unprivileged_port_start" }}
{{- if and (lt $lowest 1024) (not (contains $sysctl (toJson $security.sysctls))) }}
{{- $sysctls := append ($security.sysctls | default list) (dict "name" $sysctl "value" (toString $lowest)) }}
{{- $_ := set $security "sysctls" $sysctls }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: chancery
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "chancery.labels" (list $) }}
data:
  server.yaml: |
    {{- $config | nindent 4 }}
  {{- range $name, $text := .Values.server.configFiles }}
  {{- if eq $name "server.yaml" }}{{ fail "server.configFiles cannot have server.yaml; use server.config" }}{{ end }}
  {{ quote $name }}: {{ toJson $text }}
  {{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: chancery
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "chancery.labels" (list $ .Values.server.labels (dict "app.kubernetes.io/name" "chancery")) }}
spec:
  replicas: {{ .Values.server.replicas }}
  serviceName: chancery-servers
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: chancery}
  template:
    metadata:
      labels: {{ include "chancery.podLabels" (list . "server" "chancery") }}
      {{- $annotations := .Values.server.podAnnotations | default dict }}
      {{- $restart := dict "checksum/config" (sha256sum $config) }}
      {{- with .Values.recoverFrom }}{{ $_ := set $restart "chancery.dev/recover-from" . }}{{ end }}
      annotations: {{ merge $restart $annotations | toJson }}
    spec:
      serviceAccountName: chancery
      automountServiceAccountToken: true
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      {{- include "chancery.scheduling" .Values.server | nindent 6 }}
      terminationGracePeriodSeconds: 60
      securityContext: {{ toJson $security }}
      {{- $affinity := include "chancery.serverAffinity" . | fromYaml }}
      affinity: {{ include "chancery.override" (list $affinity .Values.server.affinity) }}
      topologySpreadConstraints:
      {{- range .Values.server.topologySpreadConstraints }}
      - {{ toJson . }}
      {{- else }}
      - maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels: {app.kubernetes.io/name: chancery}
      {{- end }}
      initContainers:
      - name: init
        args: [bootstrap, init, -c, /etc/chancery/config/server.yaml, --root, {{ .Values.server.rootFile | quote }}]
        {{- include "chancery.serverContainer" . | nindent 8 }}
      containers:
      - name: server
        args: [server, -c, /etc/chancery/config/server.yaml{{ include "chancery.logFlags" . }}]
        ports:
        {{- range $name, $port := $ports }}
        - {name: {{ $name }}, containerPort: {{ $port }}}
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
      {{- with include "chancery.issuerVolumes" . }}{{ trim . | nindent 6 }}{{ end }}
      {{- if include "chancery.joins" . }}
      - name: join-token # needed only until the cluster has joined
        secret: {secretName: chancery-join-token, defaultMode: 0400, optional: true}
      {{- end }}
      {{- if include "chancery.parentToken" . }}
      - name: parent-token
        projected:
          defaultMode: 0400
          sources: [{serviceAccountToken: {audience: chancery, path: token}}]
      {{- end }}
      {{- range $i, $cluster := .Values.remoteClusters }}
      - name: cluster-{{ $i }}
        secret: {secretName: {{ quote $cluster.kubeconfigSecret }}, defaultMode: 0400}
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
  labels: {{ include "chancery.labels" (list $) }}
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
  labels: {{ include "chancery.labels" (list $) }}
spec:
  clusterIP: None
  selector: {app.kubernetes.io/name: chancery}
  ports:
  - {name: grpc, port: {{ $ports.grpc }}, targetPort: grpc}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: chancery
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "chancery.labels" (list $) }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: chancery}
{{- end }}
