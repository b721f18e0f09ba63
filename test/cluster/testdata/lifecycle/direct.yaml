# The programs without a proxy. Waves and nodes are as in injected.yaml.
apiVersion: v1
kind: List
items:
- apiVersion: v1
  kind: Service
  metadata: {name: go, namespace: canary, labels: {wave: "1"}}
  spec: {selector: {app: go}, ports: [{port: 8443}]}
- apiVersion: v1
  kind: Service
  metadata: {name: java, namespace: canary, labels: {wave: "1"}}
  spec: {selector: {app: java}, ports: [{port: 8443}]}
- apiVersion: v1
  kind: Service
  metadata: {name: python, namespace: canary, labels: {wave: "1"}}
  spec: {selector: {app: python}, ports: [{port: 8443}]}
- apiVersion: v1
  kind: Service
  metadata: {name: nginx, namespace: canary, labels: {wave: "1"}}
  spec: {selector: {app: nginx}, ports: [{port: 8443}]}
- apiVersion: v1
  kind: Pod
  metadata: {name: go, namespace: canary, labels: {app: go, wave: "1"}}
  spec: &staying
    nodeSelector: {kubernetes.io/hostname: n1}
    volumes: &volumes
    - {name: chancery, csi: {driver: csi.chancery.dev, readOnly: true}}
    - {name: accepted, hostPath: {path: /var/lib/volumes/accepted}} # the peers' IDs, the same on all nodes
    - {name: tmp, emptyDir: {medium: Memory}}
    - {name: nginx, configMap: {name: nginx}}
    containers:
    - &server
      name: server
      image: images.test/judge:1
      args: ["serve=mtls://:8443"]
      env: [{name: SPIFFE_ENDPOINT_SOCKET, value: "unix:///run/chancery/agent.sock"}]
      startupProbe: {tcpSocket: {port: 8443}, periodSeconds: 1, failureThreshold: 240}
      volumeMounts: &mounts
      - {name: chancery, mountPath: /run/chancery, readOnly: true}
      - {name: accepted, mountPath: /accepted, readOnly: true}
      - {name: tmp, mountPath: /tmp}
      - {name: nginx, mountPath: /etc/nginx}
- apiVersion: v1
  kind: ConfigMap
  metadata: {name: nginx, namespace: canary, labels: {wave: "1"}}
  data:
    nginx.conf: |
      daemon off;
      pid /tmp/nginx.pid;
      error_log stderr;
      events {}
      http {
        access_log off;
        client_body_temp_path /tmp/1; proxy_temp_path /tmp/2; fastcgi_temp_path /tmp/3;
        uwsgi_temp_path /tmp/4; scgi_temp_path /tmp/5;
        server {
          listen 8443 ssl;
          ssl_certificate /tmp/tls/svid.pem;
          ssl_certificate_key /tmp/tls/svid_key.pem;
          ssl_client_certificate /tmp/tls/bundle.pem;
          ssl_verify_client on;
          ssl_verify_depth 4;
          location = / { return 200 hello; }
          location = /stream { root /tmp; limit_rate 1k; }
        }
      }
- apiVersion: v1
  kind: Pod
  metadata: {name: nginx, namespace: canary, labels: {app: nginx, wave: "1"}, annotations: {chancery.dev/probe: "8443"}}
  spec:
    <<: *staying
    shareProcessNamespace: true
    initContainers:
    - &writer
      name: first-svid
      image: images.test/chancery:released
      args: [svid, fetch, --write, /tmp/tls]
      volumeMounts: *mounts
    - <<: *writer
      name: svid
      args: [svid, watch, --write, /tmp/tls, --pid-file, /tmp/nginx.pid]
      restartPolicy: Always
    containers: [{<<: *server, command: [sh, -ec], args: ["truncate -s 1000000000 /tmp/stream; exec nginx"]}]
- apiVersion: v1
  kind: Pod
  metadata: {name: java, namespace: canary, labels: {app: java, wave: "2"}}
  spec:
    <<: *staying
    containers:
    - <<: *server
      name: judge
      image: images.test/java:1
      args: ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", -cp, "/app:/app/*", Judge, go]
- apiVersion: v1
  kind: Pod
  metadata: {name: python, namespace: canary, labels: {app: python, wave: "2"}}
  spec: {<<: *staying, containers: [{<<: *server, name: judge, image: "images.test/python:1", args: [go]}]}
- apiVersion: v1
  kind: Pod
  metadata: {name: visitor, namespace: canary, labels: {wave: "3"}}
  spec:
    <<: *staying
    containers:
    - &judge
      <<: *server
      name: judge
      startupProbe: null
      args:
      - call=mtls://java:8443
      - hold=mtls://java:8443
      - call=mtls://python:8443
      - hold=mtls://python:8443
      - call=mtls://nginx:8443
      - hold=mtls://nginx:8443
      - call=https://gateway.demo:8443
      - hold=https://gateway.demo:8443
      - denied=https://gateway.demo:8443/admin
      - closed=http://web.demo:8080 # STRICT
      - call=https://other.example.org:443 # so only their proxies keep the injected pods from it
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: caller, namespace: canary, labels: {wave: "3"}}
  spec:
    selector: {matchLabels: {app: caller}}
    template:
      metadata: {labels: {app: caller, moves: "yes"}}
      spec:
        affinity:
          nodeAffinity:
            preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: NotIn, values: [n1]}]}
        volumes: *volumes
        containers: [{<<: *judge, args: ["call=mtls://go:8443", "hold=mtls://go:8443"]}]
- apiVersion: batch/v1
  kind: CronJob
  metadata: {name: export, namespace: canary, labels: {wave: jobs}}
  spec:
    schedule: "* * * * *"
    jobTemplate:
      spec:
        backoffLimit: 0
        template:
          spec: {<<: *staying, restartPolicy: Never, containers: [{<<: *judge, args: ["once=mtls://go:8443"]}]}
