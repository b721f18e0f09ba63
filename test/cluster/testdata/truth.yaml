# A pod whose proxy can be made to crash, and a server with a client that holds one connection.
apiVersion: v1
kind: Namespace
metadata: {name: shop, labels: {chancery.dev/inject: enabled, step: servers}}
---
apiVersion: v1
kind: Service
metadata: {name: crashes, namespace: shop, labels: {step: servers}}
spec: {selector: {app: crashes}, ports: [{name: http, port: 80}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: crashes, namespace: shop, labels: {step: servers}}
spec:
  selector: {matchLabels: {app: crashes}}
  template:
    metadata: {labels: {app: crashes}}
    spec:
      terminationGracePeriodSeconds: 1
      shareProcessNamespace: true
      volumes: [{name: tmp, emptyDir: {}}]
      containers:
      - name: killer # stands for the kernel's OOM killer
        image: images.test/busybox:1
        securityContext: {runAsUser: 0}
        volumeMounts: [{name: tmp, mountPath: /tmp}]
        command:
        - sh
        - -c
        - |
          until [ -e /tmp/go ]; do sleep 1; done
          while sleep 1; do
            for p in /proc/[0-9]*; do read -r name <$p/comm && [ "$name" = envoy ] && kill -9 ${p#/proc/}; done
          done
---
apiVersion: v1
kind: Service
metadata: {name: cart, namespace: shop, labels: {step: servers}}
spec: {selector: {app: cart}, ports: [{name: tcp-cart, port: 6379}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: cart, namespace: shop, labels: {step: servers}}
spec:
  selector: {matchLabels: {app: cart}}
  template:
    metadata: {labels: {app: cart}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: cart
        image: images.test/busybox:1
        command: [sh, -c, "sleep 9999 | (exec -a nc /bin/sh -l -p 6379)"]
        ports: [{name: tcp-cart, containerPort: 6379}]
---
apiVersion: v1
kind: Pod
metadata: {name: pool, namespace: shop, labels: {step: client}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: pool
    image: images.test/busybox:1
    command: [sh, -c, "while sleep 1; do echo ping; done | (exec -a nc /bin/sh cart.shop.svc.cluster.local. 6379)"]
