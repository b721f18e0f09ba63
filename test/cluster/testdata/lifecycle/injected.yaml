# The programs with a proxy. The label wave orders their start, so that even a client's first request must succeed.
# Pods stay on n1 from start to end. Deployments are restarted, and prefer any other node.
apiVersion: v1
kind: List
items:
- apiVersion: v1
  kind: Service
  metadata: {name: ledger, namespace: demo, labels: {wave: "1"}}
  # On a TCP port, each connection has a handshake of its own between the proxies.
  spec: {selector: {app: ledger}, ports: [{name: http, port: 8080}, {name: tcp, port: 9000}]}
- apiVersion: v1
  kind: Service
  metadata: {name: web, namespace: demo, labels: {wave: "1"}}
  spec: {selector: {app: web}, ports: [{name: http, port: 8080}]}
- apiVersion: v1
  kind: Service
  metadata: {name: gateway, namespace: demo, labels: {wave: "1"}}
  spec: {selector: {app: gateway}, ports: [{name: https, port: 8443}]}
- apiVersion: v1
  kind: Pod
  metadata: {name: ledger, namespace: demo, labels: {app: ledger, wave: "1"}}
  spec: &staying
    nodeSelector: {kubernetes.io/hostname: n1}
    securityContext: &restricted {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
    containers:
    - &server
      name: server
      image: images.test/judge:1
      args: ["serve=http://:8080", "serve=http://:9000"]
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: web, namespace: demo, labels: {wave: "1"}}
  spec:
    selector: {matchLabels: {app: web}}
    template:
      metadata: {labels: {app: web, moves: "yes"}}
      spec: &moving
        affinity:
          nodeAffinity:
            preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: NotIn, values: [n1]}]}
        securityContext: *restricted
        containers:
        - &web
          <<: *server
          readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 2, timeoutSeconds: 10}
          lifecycle: {preStop: {sleep: {seconds: 10}}}
- apiVersion: v1
  kind: Pod
  metadata: {name: web, namespace: demo, labels: {app: web, wave: "1"}} # it serves while a drain evicts the other
  spec: {<<: *staying, containers: [*web]}
- apiVersion: v1
  kind: ConfigMap
  metadata: {name: gateway, namespace: demo, labels: {wave: "1"}}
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
        proxy_http_version 1.1;
        proxy_buffering off;
        server { listen 8443; location / { proxy_pass http://ledger.demo.svc.cluster.local.:8080; } }
      }
- apiVersion: v1
  kind: Pod
  metadata:
    name: gateway
    namespace: demo
    labels: {app: gateway, wave: "1", chancery.dev/https-ports: "8443", chancery.dev/trusted-proxies: "0"}
    annotations: {chancery.dev/https-secrets: gateway-tls}
  spec:
    <<: *staying
    serviceAccountName: gateway
    volumes: [{name: tmp, emptyDir: {medium: Memory}}, {name: nginx, configMap: {name: gateway}}]
    containers:
    - <<: *server
      command: [nginx]
      args: []
      volumeMounts: [{name: tmp, mountPath: /tmp}, {name: nginx, mountPath: /etc/nginx}]
- apiVersion: v1
  kind: Pod
  metadata: {name: resident, namespace: demo, labels: {wave: "3"}}
  spec:
    <<: *staying
    serviceAccountName: client
    containers:
    - &judge
      <<: *server
      name: judge
      args:
      - call=http://web:8080
      - call=http://ledger:9000
      - call=https://partner.example.org:443
      - hold=http://ledger:8080
      - hold=http://ledger:9000
      - closed=https://other.example.org:443
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: client, namespace: demo, labels: {wave: "3"}}
  spec:
    selector: {matchLabels: {app: client}}
    template:
      metadata: {labels: {app: client, moves: "yes"}}
      spec: {<<: *moving, serviceAccountName: client, containers: [*judge]}
- apiVersion: v1
  kind: Pod
  metadata: {name: stranger, namespace: demo, labels: {wave: "3"}}
  spec:
    <<: *staying
    containers:
    - {<<: *judge, args: ["denied=http://web:8080", "denied=http://ledger:8080", "closed=http://ledger:9000"]}
- apiVersion: batch/v1
  kind: CronJob
  metadata: {name: report, namespace: demo, labels: {wave: jobs}}
  spec:
    schedule: "* * * * *"
    jobTemplate:
      spec:
        backoffLimit: 0
        template:
          spec:
            <<: *staying
            serviceAccountName: client
            restartPolicy: Never
            containers: [{<<: *judge, args: ["once=http://ledger:8080"]}]
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: billing, namespace: demo, labels: {wave: billing}}}
- apiVersion: v1
  kind: Pod
  metadata: {name: billing, namespace: demo, labels: {wave: billing}} # the test revokes its identity
  spec: {<<: *staying, serviceAccountName: billing}
