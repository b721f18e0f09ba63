# nginx, PostgreSQL and their clients, as a team would run them without a mesh.
apiVersion: v1
kind: List
items:
- apiVersion: v1
  kind: Service
  metadata: {name: web}
  spec: {selector: {app: web}, ports: [{name: http, port: 80, targetPort: 8080}]}
- apiVersion: v1
  kind: Service
  metadata: {name: sticky}
  spec: {selector: {app: web}, ports: [{name: http, port: 80, targetPort: 8080}], sessionAffinity: ClientIP}
- apiVersion: v1
  kind: Service
  metadata: {name: db}
  spec: {selector: {app: db}, ports: [{name: tcp, port: 5432}]}
- apiVersion: v1
  kind: ConfigMap
  metadata: {name: nginx}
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
        send_timeout 10m;
        server { listen 8080; listen 8081; root /tmp; location = / { return 200 "$hostname\n"; } }
      }
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: web}
  spec:
    replicas: 2
    selector: {matchLabels: {app: web}}
    template:
      metadata: {labels: {app: web}}
      spec:
        terminationGracePeriodSeconds: 600 # longer than the test waits
        securityContext: &pod {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
        volumes: &volumes [{name: tmp, emptyDir: {medium: Memory}}, {name: nginx, configMap: {name: nginx}}]
        containers:
        - &app
          name: app
          image: images.test/apps:1
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          volumeMounts: [{name: tmp, mountPath: /tmp}, {name: nginx, mountPath: /etc/nginx}]
          # nginx drops its connections on SIGTERM, and finishes them on SIGQUIT. The signal interrupts the first wait.
          args:
          - |
            truncate -s 40000000 /tmp/file
            trap 'kill -QUIT $!' TERM
            nginx &
            wait $! || wait $!
          readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 2, timeoutSeconds: 10}
          lifecycle:
            # The hook must return before nginx exits; see "Shutdown" in docs/traffic/injection.md.
            preStop: {exec: {command: [sh, -c, 'sleep 10; while [ -e /tmp/stay ]; do sleep 1; done']}}
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: db}
  spec:
    selector: {matchLabels: {app: db}}
    template:
      metadata: {labels: {app: db}}
      spec:
        terminationGracePeriodSeconds: 600
        securityContext: *pod
        volumes: *volumes
        containers:
        - <<: *app
          # Each pod has its own data, like a read replica. On SIGTERM, PostgreSQL waits for its sessions.
          args:
          - |
            cd /usr/lib/postgresql/*/bin
            TZ=UTC ./initdb --no-sync --no-locale -A trust /tmp/data
            echo host all all all trust >>/tmp/data/pg_hba.conf
            exec ./postgres -D /tmp/data -h '*' -k /tmp
          readinessProbe:
            {exec: {command: [sh, -c, grep ^ready /tmp/data/postmaster.pid]}, periodSeconds: 2, timeoutSeconds: 30}
          lifecycle: {preStop: {sleep: {seconds: 10}}}
- apiVersion: v1
  kind: Pod
  metadata: {name: client}
  spec: &client
    securityContext: *pod
    volumes: *volumes
    containers:
    - {<<: *app, args: [exec sleep 9999], readinessProbe: null, lifecycle: null}
- apiVersion: v1
  kind: Pod
  metadata: {name: plain, labels: {chancery.dev/inject: disabled}}
  spec: *client
- apiVersion: batch/v1
  kind: Job
  metadata: {name: job}
  spec:
    suspend: true
    backoffLimit: 0
    template:
      spec:
        restartPolicy: Never
        terminationGracePeriodSeconds: 600
        securityContext: *pod
        volumes: *volumes
        containers:
        - {<<: *app, args: ['wget -O- http://web.apps.svc.cluster.local.'], readinessProbe: null, lifecycle: null}
