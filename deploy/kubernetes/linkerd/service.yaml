# For `linkerd.listen: 0.0.0.0:8080`. Open that port in ../network.yaml. The Service is headless, because a Linkerd
# proxy balances over the addresses that it resolves.
apiVersion: v1
kind: Service
metadata:
  name: chancery-linkerd
  namespace: chancery
spec:
  clusterIP: None
  selector: {app.kubernetes.io/name: chancery}
  ports:
  - {name: linkerd, port: 8080, targetPort: 8080}
