# A Java pod that gets its SVID as keystore.p12 and truststore.p12. See docs/identities/files.md#settings-for-each-program.
# It needs the ConfigMap `hello` with examples/java/Hello.java.
apiVersion: v1
kind: Pod
metadata:
  name: hello
  annotations:
    chancery.dev/probe: "8443" # the agent tests this port before a new root signs
    backup.velero.io/backup-volumes-excludes: tls # keeps the key out of Velero's backups
spec:
  securityContext:
    runAsNonRoot: true
    runAsUser: 1000
    fsGroup: 2000 # only root and this group can read the key
    seccompProfile: {type: RuntimeDefault}
  containers:
  - name: app
    image: eclipse-temurin:21
    command: [java, /app/Hello.java, serve, /tls, 0.0.0.0, "8443", "spiffe://cluster.local/ns/default/sa/default"]
    env: [{name: CHANCERY_PKCS12_PASSWORD, value: changeit}]
    securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
    volumeMounts:
    - {name: tls, mountPath: /tls, readOnly: true}
    - {name: app, mountPath: /app, readOnly: true}
  volumes:
  - {name: tls, csi: {driver: csi.chancery.dev, readOnly: true, volumeAttributes: {files: pkcs12}}}
  - {name: app, configMap: {name: hello}}
