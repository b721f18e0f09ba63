// Package inject is the mutating admission webhook that adds a proxy and traffic capture to pods.
//
// # Three containers
//
// Every program runs from an image. A program on a volume would lie on the kubelet's disk, where Bottlerocket's SELinux
// policy allows no entry point, and which may be mounted noexec. So a stock Envoy needs a container of Chancery's on
// each side, and all three precede the pod's own:
//
//   - chancery-init has the traffic captured, and then writes Envoy's bootstrap. The kubelet runs it again in each new
//     sandbox, and starts nothing else until it has succeeded. It waits for the agent without a limit.
//   - chancery-proxy is Envoy. The pod's probes do not pass through it, so its crash restarts no application.
//   - chancery-drain runs the probes and checks a gateway's certificates. It follows Envoy, so that the kubelet stops it
//     first, and it exits only after the drain. Its startup probe holds the pod's own containers back until Envoy has
//     its configuration.
//
// The kubelet takes about a second for each container, and another for the startup probe. A postStart hook would save
// that last second. But it blocks the pod's deletion, can end a long wait only with an error or by giving up, and is
// skipped by a kubelet that restarts (Kubernetes issue 122803). TestCost measures a pod's start.
//
// An ephemeral container is not held back. A kubelet before Kubernetes 1.37 also skips all init containers in a new
// sandbox if the old one left an application's container created but never started (pull request 138514). That
// application then runs without rules until chancery-init has got them.
//
// All three containers run as user 1337. The pods that release 0.9.0 injected have one container instead, which
// `chancery proxy run` and package barrier still serve.
//
// Once Envoy is ready, it stops logging warnings about its configuration. `chancery why` and the agent's log show what
// it rejects.
//
// Other admission webhooks may change the image, resources, environment and mounts of an injected container. If they
// change its position, command, user or privileges, Chancery's webhook changes them back. It also removes the service
// account's token from that container.
//
// chancery-init tests the capture rules with a connection. The test fails in a sandbox such as gVisor or Kata, which has
// its own network stack. The rules reserve the addresses 127.150.0.6, ::6, 192.88.99.6 and 64:ff9b::c058:6306.
//
// The value `mesh.injection.capture` affects only new pods, and each pod's label `chancery.dev/capture` shows which
// method it uses. The agent captures only a pod with that label, because the rules could divert traffic around another
// mesh's proxy. A copy from `kubectl debug` keeps the containers but loses the labels, so the chart sends it to the
// webhook again.
//
// On OpenShift, the fixed UID needs the SCC `nonroot-v2`. That SCC assigns no UID to the application, so its image or
// `runAsUser` must name one.
//
// # Resources
//
// The value `mesh.injection.resources` sets the proxy's default requests and limits. The webhook adjusts them to fit the
// namespace's LimitRanges for containers. If a ResourceQuota requires a CPU limit and nothing else sets one, the proxy
// gets 500m, and chancery-drain 100m. That sidecar ignores the annotations, and exceeds 100m and 128Mi only for a
// LimitRange's minimum.
//
// If a pod has the QoS class Guaranteed, the webhook keeps that class by setting the proxy's requests to its limits. By
// default, that reserves 600m and 640Mi. To change the proxy's part, set the `-limit` annotations. A `-request`
// annotation below its `-limit` annotation makes the pod Burstable.
//
// # Probes
//
// The kubelet has no certificate, so a STRICT port would refuse its probes. The webhook therefore redirects HTTP, TCP
// and gRPC probes, and HTTP lifecycle hooks, to port 15020 of chancery-drain. That port is not captured, so
// probes pass under any policy.
//
// Each probe gets a random path on that port. The container runs the original probe inside the pod, from the address at
// which the application sees all remote clients, and answers only 200 or 503. If a probe fails, its log says why. The
// webhook does not change probes that set `host`. A bare Pod's probes therefore differ from its manifest, and Kubernetes
// refuses a second `kubectl apply`.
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
// the hook runs, containerd can fail with `ttrpc: closed`. The kubelet then never signals the proxy. You see a pod
// that stays `Terminating` for its whole grace period, and a proxy that logs nothing.
//
// Let the hook only wait, and let the application stop on the signal that follows. If the application needs another
// signal than SIGTERM for a graceful stop, set the image's `STOPSIGNAL`. You can also translate the signal in the
// container's shell: `trap 'kill -QUIT $!' TERM; nginx -g 'daemon off;' & wait $! || wait $!`.
package inject
