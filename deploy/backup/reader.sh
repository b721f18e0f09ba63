#!/bin/sh
# reader.sh: creates an account that can only read the chart's backups, and prints a kubeconfig for it. Run it as a
# cluster admin. $BACKUP_NAMESPACE is the value backup.namespace.
#
# The token does not expire. To revoke it, delete the Secret chancery-reader.
set -eu
in_backups() { kubectl -n "${BACKUP_NAMESPACE:-chancery-backups}" "$@"; }

in_backups apply -f - >&2 <<'END'
apiVersion: v1
kind: ServiceAccount
metadata: {name: chancery-reader}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: chancery-reader}
rules: [{apiGroups: [""], resources: [secrets], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: chancery-reader}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: chancery-reader}
subjects: [{kind: ServiceAccount, name: chancery-reader}]
---
apiVersion: v1
kind: Secret
metadata:
  name: chancery-reader
  annotations: {kubernetes.io/service-account.name: chancery-reader}
type: kubernetes.io/service-account-token
END
in_backups wait secret/chancery-reader --for 'jsonpath={.data.token}' >&2
token=$(in_backups get secret chancery-reader -o go-template='{{base64decode .data.token}}')
cluster=$(kubectl config view --minify --flatten -o jsonpath='{.clusters[0].cluster}')

cat <<END
apiVersion: v1
kind: Config
clusters: [{name: backups, cluster: $cluster}]
users: [{name: backups, user: {token: $token}}]
contexts: [{name: backups, context: {cluster: backups, user: backups}}]
current-context: backups
END
