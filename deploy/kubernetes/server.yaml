apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: chancery
  namespace: chancery
  labels: {app.kubernetes.io/name: chancery}
spec:
  replicas: 3
  serviceName: chancery-servers
  podManagementPolicy: Parallel # no server waits for another one to be ready
  selector:
    matchLabels: {app.kubernetes.io/name: chancery}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: chancery
        # Exempts the pod from Linkerd's injector, which may need a server in order to start.
        linkerd.io/control-plane-component: chancery
    spec:
      serviceAccountName: chancery
      automountServiceAccountToken: true
      enableServiceLinks: false
      priorityClassName: system-cluster-critical
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        # The kubelet gives this group the right to read the sealing key (0440, root's: the least that it can give to who is
        # not root) and to write the volume. It should be no group of anything else.
        fsGroup: 65532
        # Always would make each file of the volume writable for the group again at each start, and the server refuses a key
        # of its log that others may read.
        fsGroupChangePolicy: OnRootMismatch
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
      containers:
      - name: server
        image: chancery # CHANGE: the image that you built; see deploy/README.md
        args: [server, -c, /etc/chancery/config/server.yaml]
        ports:
        - {name: grpc, containerPort: 8443}
        - {name: metrics, containerPort: 9443}
        - {name: admin, containerPort: 8445} # for kubectl chancery
        startupProbe: # a log is verified at the start; a million entries take seconds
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
          periodSeconds: 5
          timeoutSeconds: 5
        resources:
          requests: {cpu: 100m, memory: 64Mi}
          limits: {memory: 1Gi}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        volumeMounts:
        - {name: config, mountPath: /etc/chancery/config, readOnly: true}
        - {name: sealing-key, mountPath: /etc/chancery/sealing, readOnly: true}
        - {name: data, mountPath: /var/lib/chancery/data}
      volumes:
      - name: config
        configMap: {name: chancery}
      - name: sealing-key
        secret: {secretName: chancery-sealing-key, defaultMode: 0400}
  # Of each server alone: audit log, issuance log, the mark of the newest state, admin.sock, roots.pem.
  volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 10Gi}
---
# For who connects to one address.
apiVersion: v1
kind: Service
metadata:
  name: chancery
  namespace: chancery
spec:
  selector: {app.kubernetes.io/name: chancery}
  ports:
  - {name: grpc, port: 8443, targetPort: grpc}
---
# For agents, which spread themselves over all addresses of a name.
apiVersion: v1
kind: Service
metadata:
  name: chancery-servers
  namespace: chancery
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
  namespace: chancery
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: chancery}
---
# GKE admits a system priority class only in namespaces that have a quota for it. This one limits nothing.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: chancery-priority
  namespace: chancery
spec:
  scopeSelector:
    matchExpressions:
    - {scopeName: PriorityClass, operator: In, values: [system-cluster-critical]}
