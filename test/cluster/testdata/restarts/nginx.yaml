# The caller of the manual's nginx.
apiVersion: v1
kind: Pod
metadata: {name: caller, labels: {app: caller}}
spec:
  volumes:
  - {name: socket, csi: {driver: csi.chancery.dev, readOnly: true}}
  - {name: results, hostPath: {path: /results}}
  containers:
  - name: app
    image: images.test/restarts:1
    args: [call, nginx, "https://hello:8443"]
    volumeMounts: [{name: socket, mountPath: /run/chancery}, {name: results, mountPath: /results}]
