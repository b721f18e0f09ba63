# Pods that use Chancery, and wait for something of their own.
apiVersion: v1
kind: Pod
metadata: {name: slow-image, namespace: default, labels: {slow: "true", chancery.dev/inject: enabled}}
spec:
  containers: [{name: app, image: "images.test/absent:1", imagePullPolicy: Never}]
---
apiVersion: v1
kind: Pod
metadata: {name: slow-volume, namespace: default, labels: {slow: "true", chancery.dev/inject: enabled}}
spec:
  containers: [{name: app, image: "images.test/pause:1", volumeMounts: [{name: config, mountPath: /config}]}]
  volumes: [{name: config, configMap: {name: absent}}]
---
apiVersion: v1
kind: Pod
metadata: {name: slow-volume-beside-files, namespace: default, labels: {slow: "true"}}
spec:
  containers:
  - name: app
    image: images.test/pause:1
    volumeMounts: [{name: config, mountPath: /config}, {name: tls, mountPath: /tls}]
  volumes:
  - {name: config, configMap: {name: absent}}
  - {name: tls, csi: {driver: csi.chancery.dev, readOnly: true, volumeAttributes: {files: pem}}}
---
apiVersion: v1
kind: Pod
metadata: {name: slow-init, namespace: default, labels: {slow: "true", chancery.dev/inject: enabled}}
spec:
  initContainers: [{name: init, image: "images.test/pause:1"}]
  containers: [{name: app, image: "images.test/pause:1"}]
