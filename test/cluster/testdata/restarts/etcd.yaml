# Three members behind a budget. etcd reads its certificate for each handshake, and its roots only when it starts.
apiVersion: v1
kind: Service
metadata: {name: etcd, namespace: data}
spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {app: etcd}, ports: [{port: 2380}]}
---
apiVersion: v1
kind: Service
metadata: {name: store, namespace: data}
spec: {selector: {app: etcd}, ports: [{port: 2379}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: etcd, namespace: data}
spec: {maxUnavailable: 1, selector: {matchLabels: {app: etcd}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: etcd, namespace: data}
spec:
  replicas: 3
  serviceName: etcd
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: etcd}}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  template:
    metadata:
      labels: {app: etcd, chancery.dev/dns-names: "true"}
      annotations: {chancery.dev/reload: restart}
    spec:
      enableServiceLinks: false # etcd would read them as its settings
      securityContext: {fsGroup: 2379}
      volumes: [{name: tls, csi: {driver: csi.chancery.dev, readOnly: true, volumeAttributes: {files: pem}}}]
      containers:
      - name: etcd
        image: images.test/restarts:1
        env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
        command:
        - etcd
        - --name=$(POD)
        - --data-dir=/data/etcd
        - --heartbeat-interval=300 # the node is busy
        - --election-timeout=3000
        - --pre-vote
        - --listen-metrics-urls=http://0.0.0.0:2381
        - --listen-client-urls=https://0.0.0.0:2379
        - --advertise-client-urls=https://$(POD).etcd.data.svc:2379
        - --listen-peer-urls=https://0.0.0.0:2380
        - --initial-advertise-peer-urls=https://$(POD).etcd.data.svc:2380
        - "--initial-cluster=etcd-0=https://etcd-0.etcd.data.svc:2380,etcd-1=https://etcd-1.etcd.data.svc:2380,\
          etcd-2=https://etcd-2.etcd.data.svc:2380"
        - --client-cert-auth
        - --cert-file=/tls/svid.pem
        - --key-file=/tls/svid_key.pem
        - --trusted-ca-file=/tls/bundle.pem
        - --peer-client-cert-auth
        - --peer-cert-file=/tls/svid.pem
        - --peer-key-file=/tls/svid_key.pem
        - --peer-trusted-ca-file=/tls/bundle.pem
        volumeMounts: [{name: tls, mountPath: /tls}, {name: data, mountPath: /data}]
        readinessProbe: {httpGet: {path: /health, port: 2381}, periodSeconds: 2, timeoutSeconds: 10}
        lifecycle: {preStop: {sleep: {seconds: 8}}} # until the Service sends it no more clients
---
apiVersion: v1
kind: Pod
metadata: {name: caller, namespace: data, labels: {app: caller}}
spec:
  volumes:
  - {name: socket, csi: {driver: csi.chancery.dev, readOnly: true}}
  - {name: results, hostPath: {path: /results}}
  containers:
  - name: app
    image: images.test/restarts:1
    args: [etcd, etcd, "https://store:2379"]
    volumeMounts: [{name: socket, mountPath: /run/chancery}, {name: results, mountPath: /results}]
