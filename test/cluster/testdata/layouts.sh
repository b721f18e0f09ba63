#!/usr/bin/env bash
# layouts.sh DIR: writes the manifests of one pod in several layouts, as DIR/LAYOUT.json. The webhook must be running.
#
#   plain     no proxy
#   files     no proxy, and a volume with SVID files
#   injected  gets its containers from the webhook
#   frozen    has the containers that the webhook injects now, also after an upgrade
#   hook      Envoy, and one sidecar that asks for the capture rules in its postStart hook
#   probe     the same, with a startup probe in place of that hook
set -euo pipefail
mkdir -p "$1"
cd "$1"

jq -n '{apiVersion: "v1", kind: "Pod", metadata: {name: "plain", labels: {"chancery.dev/inject": "disabled"}},
	spec: {terminationGracePeriodSeconds: 1, containers: [{name: "app", image: "images.test/app:1", args: ["serve"],
	readinessProbe: {httpGet: {port: 8080}}}]}}' >plain.json
jq '.metadata.name = "files" | .spec.containers[0].volumeMounts = [{name: "tls", mountPath: "/tls"}] | .spec.volumes =
	[{name: "tls", csi: {driver: "csi.chancery.dev", readOnly: true, volumeAttributes: {files: "pem"}}}]' plain.json >files.json
jq '.metadata = {name: "injected", labels: {"chancery.dev/inject": "enabled"}}' plain.json >injected.json
kubectl -n demo create --dry-run=server -o json -f injected.json | jq 'del(.status) |
	.metadata = {name: "frozen", labels: (.metadata.labels + {"chancery.dev/inject": "disabled"})}' >frozen.json

chancery=(/images/chancery-*/chancery)
bootstrap=$("${chancery[0]}" proxy bootstrap --socket /run/chancery/agent.sock --pod-ip 192.0.2.1 | jq -c .)
jq --arg bootstrap "$bootstrap" '.metadata.name = "probe" | .spec.initContainers |= (. as [$init, $proxy, $sidecar] | [
	($proxy | .env = [{name: "POD_IP", valueFrom: {fieldRef: {fieldPath: "status.podIP"}}}] |
		.args = .args[2:-1] + [($bootstrap[:-1] | sub("192.0.2.1"; "$(POD_IP)")) + ", " + .args[-1][1:]]),
	($sidecar | .volumeMounts = $init.volumeMounts | .startupProbe = {periodSeconds: 1, timeoutSeconds: 5,
		failureThreshold: 600, exec: {command: (["/chancery"] + ($init.args | map(select(test("--pod-ip|--bootstrap") | not))))}})
	])' frozen.json >probe.json
jq '.metadata.name = "hook" | .spec.initContainers[1] |= (.lifecycle.postStart = {exec: .startupProbe.exec} | del(.startupProbe))' \
	probe.json >hook.json
