# The server behind the guide's webhook. The test creates it after the Certificate and the webhook's configuration.
apiVersion: v1
kind: Service
metadata: {name: checker, namespace: hooks}
spec: {selector: {app: checker}, ports: [{port: 443, targetPort: 8443}]}
---
apiVersion: v1
kind: Pod
metadata: {name: checker, namespace: hooks, labels: {app: checker}}
spec:
  volumes: [{name: tls, secret: {secretName: checker-tls}}]
  containers: [{name: app, image: images.test/secrets:1, args: [serve], volumeMounts: [{name: tls, mountPath: /tls}]}]
