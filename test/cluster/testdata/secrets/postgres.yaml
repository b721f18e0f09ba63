# PostgreSQL with the files and the rules that CloudNativePG would give it. The test makes the ConfigMap db from the
# guide's Cluster. The Certificate of the namespace other has the name of the application's.
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: Namespace, metadata: {name: other}}
- apiVersion: cert-manager.io/v1
  kind: Certificate
  metadata: {name: app, namespace: other}
  spec:
    secretName: app-tls
    commonName: spiffe:chancery:certificate:other.app
    usages: [digital signature, client auth]
    issuerRef: {group: chancery.dev, kind: ClusterIssuer, name: chancery}
- apiVersion: v1
  kind: Service
  metadata: {name: db-rw, namespace: data}
  spec: {selector: {app: db}, ports: [{port: 5432}]}
- apiVersion: v1
  kind: Pod
  metadata: {name: db, namespace: data, labels: {app: db}}
  spec:
    securityContext: &user {runAsUser: 65532, fsGroup: 65532}
    volumes:
    - {name: server, secret: {secretName: db-server-tls, defaultMode: 0640}}
    - {name: replication, secret: {secretName: db-replication-tls, defaultMode: 0640}}
    - {name: app, secret: {secretName: app-tls, defaultMode: 0640}}
    - {name: rules, configMap: {name: db}}
    - {name: tmp, emptyDir: {medium: Memory}}
    containers:
    - name: postgres
      image: images.test/apps:1
      volumeMounts:
      - {name: server, mountPath: /server}
      - {name: replication, mountPath: /replication}
      - {name: app, mountPath: /app}
      - {name: rules, mountPath: /rules}
      - {name: tmp, mountPath: /tmp}
      args:
      - |
        cd /usr/lib/postgresql/*/bin
        TZ=UTC ./initdb --no-sync --no-locale -A trust /tmp/data
        printf '%s\n' 'CREATE ROLE streaming_replica LOGIN REPLICATION' 'CREATE ROLE app LOGIN' 'CREATE DATABASE app' |
          ./postgres --single -D /tmp/data postgres
        exec ./postgres -D /tmp/data -h '*' -k /tmp -c hba_file=/rules/hba -c ident_file=/rules/ident -c ssl=on \
          -c ssl_cert_file=/server/tls.crt -c ssl_key_file=/server/tls.key -c ssl_ca_file=/replication/ca.crt
- apiVersion: v1
  kind: Pod
  metadata: {name: psql, namespace: other}
  spec:
    securityContext: *user
    volumes: [{name: app, secret: {secretName: app-tls, defaultMode: 0640}}]
    containers:
    - {name: psql, image: images.test/apps:1, args: [exec sleep 99999], volumeMounts: [{name: app, mountPath: /app}]}
