#!/usr/bin/env bash
# layouts.sh DIR: writes the manifests of one pod in several layouts, as DIR/LAYOUT.json. Each calls the Service of
# web.yaml once, and then serves. The webhook must be running.
#
#   plain     no proxy
#   files     no proxy, and a volume with SVID files
#   injected  gets its containers from the webhook
#   frozen    has the containers that the webhook injects now, also after an upgrade or a rollback
set -euo pipefail
mkdir -p "$1"
cd "$1"

jq -n --arg url "http://$(kubectl -n demo get service web -o 'jsonpath={.spec.clusterIP}')" '{
	apiVersion: "v1", kind: "Pod", metadata: {name: "plain", labels: {"chancery.dev/inject": "disabled"}},
	spec: {terminationGracePeriodSeconds: 1, securityContext: {runAsNonRoot: true, seccompProfile: {type: "RuntimeDefault"}},
	containers: [{name: "app", image: "images.test/app:1", args: ["first", $url], readinessProbe: {httpGet: {port: 8080}},
	securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: ["ALL"]}}}]}}' >plain.json
jq '.metadata.name = "files" | .spec.containers[0].volumeMounts = [{name: "tls", mountPath: "/tls"}] | .spec.volumes =
	[{name: "tls", csi: {driver: "csi.chancery.dev", readOnly: true, volumeAttributes: {files: "pem"}}}]' plain.json >files.json
jq '.metadata = {name: "injected", labels: {"chancery.dev/inject": "enabled"}}' plain.json >injected.json
kubectl -n demo create --dry-run=server -o json -f injected.json | jq 'del(.status) |
	.metadata = {name: "frozen", labels: (.metadata.labels + {"chancery.dev/inject": "disabled"})}' >frozen.json
