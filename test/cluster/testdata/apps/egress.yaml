# NODE stands for the node's address, where the partner's server runs.
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {name: partner}
spec:
  hosts: [example.com]
  exportTo: ["."]
  resolution: STATIC
  ports: [{name: http, number: 80, targetPort: 9444}]
  endpoints: [{address: NODE}]
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: partner}
spec:
  host: example.com
  exportTo: ["."]
  workloadSelector: {matchLabels: {app: buyer}}
  trafficPolicy: {tls: {mode: MUTUAL, credentialName: partner}}
---
apiVersion: networking.istio.io/v1
kind: Sidecar
metadata: {name: buyer}
spec: {workloadSelector: {labels: {app: buyer}}, outboundTrafficPolicy: {mode: REGISTRY_ONLY}}
---
apiVersion: v1
kind: Pod
metadata: {name: buyer, labels: {app: buyer}, annotations: {chancery.dev/egress-secrets: partner}}
spec:
  terminationGracePeriodSeconds: 1
  securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
  containers:
  - name: app
    image: images.test/apps:1
    args: [sleep 3600]
    securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
