# Makes the authorities, once, as the server chancery-0 would: on its volume, under its name. It changes nothing if there are
# some. It should have ended before the StatefulSet is applied, as both want that volume.
apiVersion: batch/v1
kind: Job
metadata:
  name: chancery-init
  namespace: chancery
spec:
  backoffLimit: 2
  template:
    metadata:
      labels: {app.kubernetes.io/name: chancery-init}
    spec:
      hostname: chancery-0 # the replica's name
      restartPolicy: Never
      serviceAccountName: chancery-init
      automountServiceAccountToken: true
      enableServiceLinks: false
      # It has the sealing key, so it runs beside a server. While there is none, it matches itself and may use any node:
      # give it the same nodeSelector as the StatefulSet.
      affinity:
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - topologyKey: kubernetes.io/hostname
            labelSelector:
              matchExpressions:
              - {key: app.kubernetes.io/name, operator: In, values: [chancery, chancery-init]}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
      - name: init
        image: chancery # CHANGE: as in server.yaml
        args: [authority, init, -c, /etc/chancery/config/server.yaml]
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        volumeMounts:
        - {name: config, mountPath: /etc/chancery/config, readOnly: true}
        - {name: sealing-key, mountPath: /etc/chancery/sealing, readOnly: true}
        - {name: data, mountPath: /var/lib/chancery/data}
      volumes:
      - name: config
        configMap: {name: chancery}
      - name: sealing-key
        secret: {secretName: chancery-sealing-key, defaultMode: 0400}
      - name: data
        persistentVolumeClaim: {claimName: data-chancery-0}
