# A server that exits at once on SIGTERM, and a client without a proxy that can cut itself off.
apiVersion: v1
kind: List
items:
- apiVersion: v1
  kind: Namespace
  metadata: {name: vanished, labels: {chancery.dev/inject: enabled}}
- apiVersion: v1
  kind: Service
  metadata: {name: web, namespace: vanished}
  spec: {selector: {app: web}, ports: [{name: http, port: 80, targetPort: 8080}]}
- apiVersion: v1
  kind: Pod
  metadata: {name: web, namespace: vanished, labels: {app: web}}
  spec:
    terminationGracePeriodSeconds: 600 # longer than the test waits
    volumes: [{name: tmp, emptyDir: {medium: Memory}}]
    containers:
    - name: app
      image: images.test/apps:1
      volumeMounts: [{name: tmp, mountPath: /tmp}]
      args:
      - |
        cd /tmp
        truncate -s 2000000000 file
        echo ready >index.html
        echo 'daemon off; pid pid; events {} http {
          access_log off; client_body_temp_path 1; proxy_temp_path 2; fastcgi_temp_path 3; uwsgi_temp_path 4;
          scgi_temp_path 5; server { listen 8080; root /tmp; } }' >nginx.conf
        exec nginx -p /tmp -c nginx.conf -e stderr
- apiVersion: v1
  kind: Pod
  metadata: {name: client, namespace: vanished, labels: {chancery.dev/inject: disabled}}
  spec:
    terminationGracePeriodSeconds: 1
    containers:
    - name: app
      image: images.test/apps:1
      args: [exec sleep 9999]
      securityContext: {runAsUser: 0, capabilities: {add: [NET_ADMIN]}}
