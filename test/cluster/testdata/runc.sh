#!/bin/sh
# The nodes' OCI runtime: runc, with each container adapted to a node that shares the host's kernel.
previous=
for argument; do
	if [ "$previous" = --bundle ]; then
		# The cgroup tree may have no controllers, so resource limits are dropped. A hook shows the container the
		# node's boot ID instead of the host's, because the specification's mounts cannot cover that file.
		jq --arg root "$argument/rootfs" '
			.linux.resources |= {devices} | del(.process.oomScoreAdj, .process.rlimits) |
			.hooks.createContainer += [{path: "/bin/busybox",
				args: ["mount", "-o", "bind", "/run/sys/boot_id", $root + "/proc/sys/kernel/random/boot_id"]}]
		' "$argument/config.json" >"$argument/new.json" && mv "$argument/new.json" "$argument/config.json"
		# The kubelet deletes the logs of a deleted pod. Hard links keep them for the report of a failure.
		cp -rln /var/log/pods/. /var/log/kept 2>/dev/null
	fi
	previous=$argument
done
exec /usr/sbin/runc "$@"
