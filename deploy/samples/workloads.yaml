# The workloads that the samples protect, and their callers. Pods, Deployments and similar objects work too.
apiVersion: chancery.dev/v1
kind: Workload
metadata: {name: httpbin, namespace: foo, labels: {app: httpbin, version: v1}}
serviceAccount: httpbin
ports: [{port: 8000, protocol: http}]
---
apiVersion: chancery.dev/v1
kind: Workload
metadata: {name: httpbin-v2, namespace: foo, labels: {app: httpbin, version: v2}}
serviceAccount: httpbin
ports: [{port: 8000, protocol: http}]
---
apiVersion: chancery.dev/v1
kind: Workload
metadata: {name: reviews, namespace: foo, labels: {app: reviews}}
serviceAccount: reviews
ports: [{port: 9080, protocol: http}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: example-app, namespace: foo}
spec:
  selector: {matchLabels: {app: example-app}}
  template:
    metadata: {labels: {app: example-app}}
    spec:
      serviceAccountName: example-app
      containers:
      - name: app
        image: registry.example/app:1
        ports: [{name: http, containerPort: 80}, {name: http-admin, containerPort: 9000}]
---
apiVersion: v1
kind: Service
metadata: {name: example-service, namespace: foo}
spec:
  ports: [{name: http, port: 8000, protocol: TCP, targetPort: 80}]
  selector: {app: example-app}
---
apiVersion: chancery.dev/v1
kind: Workload
metadata: {name: products, namespace: default, labels: {app: products}}
serviceAccount: products
ports: [{port: 8080, protocol: http}]
---
apiVersion: chancery.dev/v1
kind: Workload
metadata: {name: mongodb, namespace: default, labels: {app: mongodb}}
serviceAccount: mongodb
ports: [{port: 27017, protocol: tcp}]
---
apiVersion: chancery.dev/v1
kind: Workload
metadata: {name: bookinfo-ratings-v2, namespace: default, labels: {app: ratings, version: v2}}
serviceAccount: bookinfo-ratings-v2
ports: [{port: 9080, protocol: http}]
---
apiVersion: chancery.dev/v1
kind: Workload
metadata: {name: curl, namespace: default, labels: {app: curl}}
serviceAccount: curl
---
apiVersion: chancery.dev/v1
kind: Workload
metadata: {name: builder, namespace: dev, labels: {app: builder}}
serviceAccount: builder
---
apiVersion: chancery.dev/v1
kind: Workload
metadata: {name: ingress, namespace: istio-system, labels: {app: ingress, istio: ingressgateway}}
serviceAccount: ingress
ports: [{port: 8080, protocol: http}]
