# A pod with its own agent, for nodes without the node agent, such as GKE Autopilot's. It needs no privileges.
# Replace the image `chancery`, and the namespace and service account in `identity`.
apiVersion: v1
kind: ConfigMap
metadata: {name: whoami-agent}
data:
  agent.yaml: |
    servers: [chancery-servers.chancery.svc:8443, chancery.chancery.svc:8443]
    serverRoots: /etc/chancery/roots/roots.pem
    tokenFile: /etc/chancery/token/token
    identity: spiffe://cluster.local/ns/default/sa/default
    socket: /run/chancery/agent.sock
    metrics: ":9444"
---
apiVersion: v1
kind: Pod
metadata: {name: whoami}
spec:
  restartPolicy: Never
  serviceAccountName: default
  securityContext: # the agent serves its own user; list others in `allowUIDs`
    runAsNonRoot: true
    runAsUser: 65532
    seccompProfile: {type: RuntimeDefault}
  initContainers:
  - name: chancery-agent
    image: chancery
    args: [agent, -c, /etc/chancery/config/agent.yaml]
    restartPolicy: Always
    startupProbe: # holds back the application until there is an SVID
      httpGet: {path: /readyz, port: 9444}
      periodSeconds: 1
      failureThreshold: 120
    resources:
      requests: {cpu: 50m, memory: 64Mi}
      limits: {memory: 64Mi}
    securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
    volumeMounts:
    - {name: config, mountPath: /etc/chancery/config, readOnly: true}
    - {name: roots, mountPath: /etc/chancery/roots, readOnly: true}
    - {name: token, mountPath: /etc/chancery/token, readOnly: true}
    - {name: chancery, mountPath: /run/chancery}
  containers:
  - name: whoami
    image: chancery
    args: [svid, fetch]
    securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
    volumeMounts: [{name: chancery, mountPath: /run/chancery, readOnly: true}]
  volumes:
  - {name: chancery, emptyDir: {medium: Memory}}
  - {name: config, configMap: {name: whoami-agent}}
  - {name: roots, configMap: {name: chancery-roots}}
  - name: token
    projected:
      sources: [{serviceAccountToken: {path: token, audience: chancery}}]
