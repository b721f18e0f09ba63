apiVersion: v1
kind: ServiceAccount
metadata: {name: client, namespace: demo}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: client, namespace: demo}
spec:
  selector: {matchLabels: {app: client}}
  template:
    metadata: {labels: {app: client}}
    spec:
      serviceAccountName: client
      containers:
      - name: client
        image: images.test/app:1
        args: [call, "http://web.demo.svc.cluster.local./", /results/requests]
        volumeMounts: [{name: results, mountPath: /results}]
      volumes: [{name: results, hostPath: {path: /results}}] # outlives the pods
