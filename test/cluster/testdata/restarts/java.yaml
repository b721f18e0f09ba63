# Two servers, for which their namespace asks, and a sole client, which asks for itself.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: server, namespace: shop}
spec:
  secretName: server-tls
  dnsNames: [server.shop.svc]
  privateKey: {algorithm: ECDSA, encoding: PKCS8}
  usages: [digital signature, server auth]
  issuerRef: {group: chancery.dev, kind: ClusterIssuer, name: chancery}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: client, namespace: shop}
spec:
  secretName: client-tls
  commonName: spiffe:chancery:certificate:shop.client
  privateKey: {algorithm: ECDSA, encoding: PKCS8}
  usages: [digital signature, client auth]
  issuerRef: {group: chancery.dev, kind: ClusterIssuer, name: chancery}
---
apiVersion: v1
kind: Service
metadata: {name: server, namespace: shop}
spec: {selector: {app: server}, ports: [{port: 8443}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: server, namespace: shop}
spec:
  replicas: 2
  selector: {matchLabels: {app: server}}
  template:
    metadata: {labels: {app: server}}
    spec:
      volumes: [{name: tls, secret: {secretName: server-tls}}]
      containers:
      - name: app
        image: images.test/java:1
        args: [-Xmx32m, "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", -cp, /app, Once, serve]
        volumeMounts: [{name: tls, mountPath: /tls}]
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 2, timeoutSeconds: 10}
        lifecycle: {preStop: {sleep: {seconds: 8}}} # until the Service sends it no more clients
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: client, namespace: shop}
spec:
  selector: {matchLabels: {app: client}}
  template:
    metadata: {labels: {app: client}, annotations: {chancery.dev/reload: restart}}
    spec:
      volumes: [{name: tls, secret: {secretName: client-tls}}, {name: results, hostPath: {path: /results}}]
      containers:
      - name: app
        image: images.test/java:1
        args: [-Xmx32m, "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", -cp, /app, Once, call, server.shop.svc]
        volumeMounts: [{name: tls, mountPath: /tls}, {name: results, mountPath: /results}]
