# Two pods with a Secret and a volume with files. The test fills in the words in capitals.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: APP, namespace: NAMESPACE}
spec:
  secretName: APP-tls
  dnsNames: [APP.NAMESPACE.svc]
  privateKey: {algorithm: ECDSA}
  issuerRef: {group: chancery.dev, kind: ClusterIssuer, name: chancery}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: APP, namespace: NAMESPACE}
spec:
  replicas: 2
  selector: {matchLabels: {app: APP}}
  template:
    metadata: {labels: {app: APP}, annotations: {ANNOTATIONS}}
    spec:
      volumes:
      - {name: secret, secret: {secretName: APP-tls}}
      - {name: files, csi: {driver: csi.chancery.dev, readOnly: true, volumeAttributes: {files: pem}}}
      - {name: results, hostPath: {path: /results}}
      containers:
      - name: app
        image: images.test/restarts:1
        args: [idle, APP]
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 2, timeoutSeconds: 10}
        volumeMounts:
        - {name: secret, mountPath: /secret}
        - {name: files, mountPath: /tls}
        - {name: results, mountPath: /results}
