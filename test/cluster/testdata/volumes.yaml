# Pods with SVID files, in the restricted namespace of web.yaml.
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: files, namespace: demo}}
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: revoked, namespace: demo}}
- apiVersion: v1
  kind: Pod
  metadata: {name: forger, namespace: demo, labels: &labels {chancery.dev/inject: disabled, test: volumes}}
  spec: &spec
    serviceAccountName: files
    terminationGracePeriodSeconds: 1
    securityContext: {runAsUser: 1000, fsGroup: 2000, runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
    volumes:
    - name: tls
      csi:
        driver: csi.chancery.dev
        readOnly: true
        volumeAttributes:
          files: pem
          csi.storage.k8s.io/pod.uid: VICTIM_UID
          csi.storage.k8s.io/pod.namespace: demo
          csi.storage.k8s.io/serviceAccount.name: web
    containers:
    - name: reader
      image: images.test/busybox:1
      args: [-ec, "cat /tls/svid_key.pem /tls/crl.pem /tls/bundle.pem >/dev/null; sleep 9999"]
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      volumeMounts: [{name: tls, mountPath: /tls}]
- apiVersion: v1
  kind: Pod
  metadata: {name: groupless, namespace: demo, labels: *labels}
  spec:
    <<: *spec
    securityContext: {runAsUser: 1000, runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
- apiVersion: v1
  kind: Pod
  metadata: {name: revoked, namespace: demo, labels: *labels}
  spec: {<<: *spec, serviceAccountName: revoked}
- apiVersion: v1
  kind: Pod
  metadata: {name: typo, namespace: demo, labels: *labels}
  spec:
    <<: *spec
    volumes: [{name: tls, csi: {driver: csi.chancery.dev, readOnly: true, volumeAttributes: {files: PEM}}}]
