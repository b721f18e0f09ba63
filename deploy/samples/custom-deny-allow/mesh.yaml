# The part of Istio's mesh config that this sample needs: the CUSTOM provider named authorizer.
apiVersion: v1
kind: ConfigMap
metadata:
  name: istio
  namespace: istio-system
data:
  mesh: |
    extensionProviders:
    - name: authorizer
      envoyExtAuthzGrpc:
        service: authorizer.foo.svc.cluster.local
        port: 9000
