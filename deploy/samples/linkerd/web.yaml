apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: emoji}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      serviceAccountName: web
      containers:
      - {name: web, image: registry.example/web, ports: [{name: http, containerPort: 8080}]}
