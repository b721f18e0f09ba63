// Package inject is the mutating admission webhook that adds a proxy and traffic capture to pods.
//
// # Why a pod gets three containers
//
// The kubelet takes a second for each container, so a sidecar that also asked for the capture rules would be quicker
// than chancery-init. But nothing that is quicker holds the user's containers back reliably:
//
//   - A postStart hook does not. A kubelet that restarts during the hook takes the sidecar for started, and goes on
//     (Kubernetes issue 122803). If the agent is down, the application then runs without the rules.
//   - A startup probe does, but its result costs the kubelet the same second as an init container's exit.
//
// TestCluster/start shows the first on a real kubelet, and TestCost measures both layouts.
//
// Only the wait for Envoy relies on a hook. If the kubelet skips it, the rules exist, so the application's connections
// are refused until Envoy is ready. None bypasses the proxy.
//
// # The injected containers
//
// The containers start in the order chancery-init, chancery-proxy and chancery-drain, before the pod's own init
// containers. Those that keep running stop after the application. Envoy runs as user 1337, and the other two as 65532.
// chancery-init also writes Envoy's bootstrap file, and chancery-drain also checks a gateway's certificates.
//
// The pod's own containers start only when Envoy has its configuration, and `chancery-drain` listens for probes. If
// that takes over 30 seconds, the pod gets the Event `FailedPostStartHook`, and the kubelet tries again with its usual
// backoff. The usual cause is that the pod gets no identity, which `chancery why` explains. A kubelet that restarts
// during that wait skips the rest of it, and the application's connections are then refused until Envoy is ready.
//
// Deleting the pod also waits for those 30 seconds. Once Envoy is ready, it stops logging warnings about its
// configuration. `chancery why` and the agent's log show what it rejects.
//
// Other admission webhooks may change the images, resources, environment and mounts of these containers. If they change
// the containers' order, commands, users or privileges, Chancery's webhook changes them back. It also removes the
// service account's token from these containers.
//
// A restart of chancery-drain needs no agent. chancery-init tests the capture rules with a connection, for which the
// addresses 127.150.0.6 and ::6 are reserved. The test fails in a sandbox such as gVisor or Kata, which has its own
// network stack. The value `mesh.injection.capture` affects only new pods, and each pod's label `chancery.dev/capture`
// shows which method it uses.
//
// On OpenShift, the fixed UIDs need the SCC `nonroot-v2`. That SCC assigns no UID to the application, so its image or
// `runAsUser` must name one.
//
// # Resources
//
// The value `mesh.injection.resources` sets the default requests and limits of the injected containers. The small
// sidecar, `chancery-drain`, requests at most 5m of CPU and 16Mi of memory.
//
// The webhook adjusts these defaults to fit the namespace's LimitRanges for containers. If a ResourceQuota requires a
// CPU limit and nothing else sets one, the proxy gets 500m, and the small sidecar 100m.
//
// If a pod has the QoS class Guaranteed, the webhook keeps that class by setting each injected container's requests to
// its limits. By default, that reserves 500m and 512Mi for the proxy, and 100m and 128Mi for the small sidecar. To
// change these amounts, set the `-limit` annotations. A `-request` annotation below its `-limit` annotation makes the
// pod Burstable.
//
// # Probes
//
// The kubelet has no certificate, so a STRICT port would refuse its probes. The webhook therefore redirects HTTP, TCP
// and gRPC probes, and HTTP lifecycle hooks, to the container `chancery-drain` on port 15020. That port is not
// captured, so probes pass under any policy.
//
// Each probe gets a random path on that port. The container runs the original probe inside the pod, and answers only
// 200 or 503. If a probe fails, the log of `chancery-drain` says why. The webhook does not change probes that set
// `host`.
//
// # Excluded traffic
//
// Port 15020 of the probes counts as one of the 64 inbound ports that a pod may exclude.
//
// Istio's annotations `traffic.sidecar.istio.io/*` exclude nothing. `kubectl apply` warns of them when it creates a
// pod, and `chancery policy check` also for a workload.
//
// Do not change `exclude-inbound-ports` on a running pod. Clients' proxies read the annotation to choose between mutual
// TLS and plaintext, but the pod's own rules would stay as they were.
//
// # Shutdown
//
// The proxy's drain must fit into the pod's `terminationGracePeriodSeconds`.
//
// Do not stop the application from its `preStop` hook, as `nginx -s quit; sleep 600` does. If the container exits while
// the hook runs, containerd can fail with `ttrpc: closed`. The kubelet then never signals the sidecars. You see a pod
// that stays `Terminating` for its whole grace period, and sidecars that log nothing.
//
// Let the hook only wait, and let the application stop on the signal that follows. If the application needs another
// signal than SIGTERM for a graceful stop, set the image's `STOPSIGNAL`. You can also translate the signal in the
// container's shell: `trap 'kill -QUIT $!' TERM; nginx -g 'daemon off;' & wait $! || wait $!`.
package inject
