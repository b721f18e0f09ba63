{{- if .Values.agent.enabled }}
{{- $config := include "chancery.agentConfig" . }}
{{- $broker := hasKey (fromYaml $config) "broker" }}
{{- $kubelet := clean .Values.agent.kubeletDir }}
{{- /* Also with mesh.injection.capture=pod: pods from before that setting need it whenever their sandbox restarts. */}}
{{- $capture := include "chancery.injection" . }}
{{- /* The release must never own its own namespace: uninstalling would delete the sealing key. */}}
{{- if and .Values.agent.createNamespace (ne .Values.agent.namespace .Release.Namespace)
  (not (include "chancery.leftBehind" (list . "Namespace" .Values.agent.namespace))) }}
apiVersion: v1
kind: Namespace
metadata:
  name: {{ .Values.agent.namespace | quote }}
  labels: {{ include "chancery.labels" (list $ (dict "pod-security.kubernetes.io/enforce" "privileged" "chancery.dev/keep" "true")) }}
  annotations: {{- include "chancery.keep" . | nindent 4 }}
---
{{- end }}
# The agent has no API permissions. The servers tell it the pods of its node.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: chancery-agent
  namespace: {{ .Values.agent.namespace | quote }}
  labels: {{ include "chancery.labels" (list $) }}
automountServiceAccountToken: false
{{- $drivers := list "csi.chancery.dev" }}
{{- if (.Values.spire).csiDriver }}{{ $drivers = append $drivers "csi.spiffe.io" }}{{ end }}
{{- range $drivers }}
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: {{ . }}
  {{- if ne . (last $drivers) }}
  annotations: {chancery.dev/also-serves: {{ last $drivers }}} # for the check of features in use
  {{- end }}
  {{- /* Without the profile, only privileged namespaces of OpenShift may mount it. */}}
  {{- $profile := dict "security.openshift.io/csi-ephemeral-volume-profile" "restricted" }}
  labels: {{ include "chancery.labels" (list $ (include "chancery.openshift" $ | empty | ternary dict $profile)) }}
spec:
  attachRequired: false
  fsGroupPolicy: None
  volumeLifecycleModes: [Ephemeral]
{{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: chancery-agent
  namespace: {{ .Values.agent.namespace | quote }}
  labels: {{ include "chancery.labels" (list $) }}
data:
  agent.yaml: |
    {{- $config | nindent 4 }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: chancery-agent
  namespace: {{ .Values.agent.namespace | quote }}
  labels: {{ include "chancery.labels" (list $ .Values.agent.labels (dict "app.kubernetes.io/name" "chancery-agent")) }}
spec:
  {{- $strategy := dict "type" "RollingUpdate" "rollingUpdate" (dict "maxUnavailable" "10%") }}
  updateStrategy: {{ mergeOverwrite $strategy (.Values.agent.updateStrategy | default dict) | toJson }}
  selector:
    matchLabels: {app.kubernetes.io/name: chancery-agent}
  template:
    metadata:
      labels: {{ include "chancery.podLabels" (list . "agent" "chancery-agent") }}
      {{- $annotations := .Values.agent.podAnnotations | default dict }}
      {{- /* The node's other pods need the agent until they are gone, also to unmount their volumes. */}}
      {{- $stay := dict "cluster-autoscaler.kubernetes.io/enable-ds-eviction" "false" }}
      annotations: {{ merge (dict "checksum/config" (sha256sum $config)) $annotations $stay | toJson }}
    spec:
      serviceAccountName: chancery-agent
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      {{- include "chancery.scheduling" .Values.agent | nindent 6 }}
      {{- $affinity := include "chancery.agentAffinity" . | fromYaml }}
      affinity: {{ include "chancery.override" (list $affinity .Values.agent.affinity) }}
      hostPID: true # to read the cgroups of callers
      {{- /* Root owns the host directories. Under SELinux, a level with categories would pass to the socket. */}}
      {{- $security := dict "runAsUser" 0 "runAsGroup" 0 }}
      {{- if include "chancery.openshift" . }}
      {{- $_ := set $security "seLinuxOptions" (dict "type" "spc_t" "level" "s0") }}
      {{- end }}
      securityContext: {{ include "chancery.override" (list $security .Values.agent.podSecurityContext) }}
      containers:
      - name: agent
        {{- include "chancery.image" . | nindent 8 }}
        args: [agent, -c, /etc/chancery/config/agent.yaml{{ include "chancery.logFlags" . }}]
        ports: [{name: metrics, containerPort: {{ include "chancery.agentMetricsPort" . }}}]
        {{- include "chancery.env" .Values.agent | nindent 8 }}
        livenessProbe:
          httpGet: {path: /healthz, port: metrics}
          timeoutSeconds: 5
          failureThreshold: 6
        readinessProbe:
          httpGet: {path: /readyz, port: metrics}
          periodSeconds: 2
          timeoutSeconds: 5
        resources: {{ toJson .Values.agent.resources }}
        {{- $unprivileged := include "chancery.unprivileged" . | fromYaml }}
        securityContext: {{ include "chancery.override" (list $unprivileged .Values.agent.securityContext) }}
        volumeMounts:
        - {name: config, mountPath: /etc/chancery/config, readOnly: true}
        - {name: roots, mountPath: /etc/chancery/roots, readOnly: true}
        - {name: token, mountPath: /etc/chancery/token, readOnly: true}
        - {name: socket, mountPath: /run/chancery}
        {{- if $broker }}
        - {name: broker, mountPath: /run/chancery-broker}
        {{- end }}
        - {name: cache-key, mountPath: /run/chancery-agent}
        - {name: state, mountPath: /var/lib/chancery-agent}
        {{- if $capture }}
        - {name: capture, mountPath: /run/chancery-capture, readOnly: true}
        {{- end }}
        {{- range .Values.agent.extraVolumeMounts }}
        - {{ toJson . }}
        {{- end }}
      # A separate container, so that the process that pods talk to is not privileged.
      - name: csi
        {{- include "chancery.image" . | nindent 8 }}
        args: [csi, --node, $(NODE_NAME), --kubelet-dir, {{ quote $kubelet }}{{ include "chancery.logFlags" . }}
          {{- if (.Values.spire).csiDriver }}, --spiffe-driver{{ end }}
          {{- if $capture }}, --capture-socket, /run/chancery-capture/installer.sock, --node-ip, $(NODE_IP){{ end }}]
        env:
        - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        {{- if $capture }}
        - {name: NODE_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
        {{- end }}
        {{- $resources := dict "requests" (dict "cpu" "5m" "memory" "16Mi") "limits" (dict "memory" "256Mi") }}
        resources: {{ .Values.agent.csiResources | default $resources | toJson }}
        securityContext: {privileged: true, readOnlyRootFilesystem: true}
        volumeMounts:
        - {name: socket, mountPath: /run/chancery, readOnly: true}
        - {name: socket, mountPath: /run/chancery-relabel} # to set its SELinux label
        - {name: pods, mountPath: {{ print $kubelet "/pods" | quote }}, mountPropagation: Bidirectional}
        - {name: registry, mountPath: {{ print $kubelet "/plugins_registry" | quote }}}
        {{- if $capture }}
        - {name: capture, mountPath: /run/chancery-capture}
        {{- end }}
      volumes:
      {{- if $capture }}
      - {name: capture, emptyDir: {medium: Memory}}
      {{- end }}
      - {name: config, configMap: {name: chancery-agent}}
      - name: roots
        configMap:
          name: {{ (include "chancery.serverConfig" . | fromYaml).publishing.configMaps.name | quote }}
      - name: token
        projected:
          sources: [{serviceAccountToken: {path: token, audience: chancery}}]
      - {name: socket, hostPath: {type: DirectoryOrCreate, path: /run/chancery}}
      {{- if $broker }}
      - {name: broker, hostPath: {type: DirectoryOrCreate, path: /run/chancery-broker}}
      {{- end }}
      - {name: cache-key, hostPath: {type: DirectoryOrCreate, path: /run/chancery-agent}}
      - {name: state, hostPath: {type: DirectoryOrCreate, path: /var/lib/chancery-agent}}
      - {name: pods, hostPath: {path: {{ print $kubelet "/pods" | quote }}, type: Directory}}
      - {name: registry, hostPath: {path: {{ print $kubelet "/plugins_registry" | quote }}, type: Directory}}
      {{- range .Values.agent.extraVolumes }}
      - {{ toJson . }}
      {{- end }}
{{- end }}
