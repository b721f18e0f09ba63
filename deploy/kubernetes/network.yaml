apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: chancery
  namespace: chancery
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: chancery}
  policyTypes: [Ingress, Egress]
  ingress:
  - ports: # agents on nodes have the nodes' addresses, so nothing is said of where from; callers are authenticated
    - {protocol: TCP, port: 8443}
    # For policy/webhook.yaml; the API server has no pods' address, either, and what it is answered is no secret:
    # - {protocol: TCP, port: 9444}
    # For linkerd/service.yaml:
    # - {protocol: TCP, port: 8080}
  - from: # /metrics is not authenticated. The kubelet's probes are let through by the network itself.
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: monitoring}
    ports:
    - {protocol: TCP, port: 9443}
  egress:
  - to:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: kube-system}
    ports:
    - {protocol: UDP, port: 53}
    - {protocol: TCP, port: 53}
  - ports: # the API server, which no selector can name; put its addresses here where they are known
    - {protocol: TCP, port: 443}
    - {protocol: TCP, port: 6443}
  - to: # any replica answers for all
    - podSelector:
        matchLabels: {app.kubernetes.io/name: chancery}
    ports:
    - {protocol: TCP, port: 8443}
