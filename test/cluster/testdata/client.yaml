apiVersion: v1
kind: ServiceAccount
metadata: {name: client, namespace: demo}
---
# The results outlive the pods, which may not use a hostPath themselves.
apiVersion: v1
kind: PersistentVolume
metadata: {name: results}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteMany]
  hostPath: {path: /results}
  claimRef: {name: results, namespace: demo}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: results, namespace: demo}
spec:
  accessModes: [ReadWriteMany]
  resources: {requests: {storage: 1Gi}}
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
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
      - name: client
        image: images.test/app:1
        args: [call, "http://web.demo.svc.cluster.local./", /results/requests]
        securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
        volumeMounts: [{name: results, mountPath: /results}]
      volumes: [{name: results, persistentVolumeClaim: {claimName: results}}]
