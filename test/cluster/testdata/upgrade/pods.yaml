apiVersion: v1
kind: Pod
metadata: {name: ledger, namespace: back, labels: {app: ledger}}
spec:
  serviceAccountName: ledger
  containers: [{name: server, image: "images.test/judge:1", args: ["serve=http://:8080", "serve=http://:9000"]}]
---
apiVersion: v1
kind: Pod
metadata: {name: caller, namespace: front, labels: {app: caller}}
spec:
  serviceAccountName: caller
  containers:
  - name: judge
    image: images.test/judge:1
    args:
    - call=http://ledger.back.svc.cluster.local.:8080
    - call=http://ledger.back.svc.cluster.local.:9000
    - hold=http://ledger.back.svc.cluster.local.:8080
    - hold=http://ledger.back.svc.cluster.local.:9000
