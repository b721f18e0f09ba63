// Package inject is the mutating admission webhook that adds a proxy and traffic capture to pods.
//
// # One container
//
// The kubelet takes about a second for each container that must precede the application, and another for a startup
// probe. So a pod gets only the sidecar chancery-proxy, and package barrier holds its own containers back. A postStart hook
// alone would not: a kubelet that restarts during the hook takes the sidecar for started (Kubernetes issue 122803).
// TestCluster/start shows that on a real kubelet, and TestCost measures a pod's start.
//
// The container has a stock Envoy image, and runs `chancery proxy run` as user 1337. That program comes from the node's
// CSI driver, so an agent that does not know the volume keeps the pod waiting, with the Event `FailedMount`. If you
// build Chancery's image with cgo, as for PKCS#11, the Envoy image needs a C library that fits it.
//
// The program has the traffic captured, writes Envoy's bootstrap, starts Envoy, and opens the barrier once Envoy has its
// configuration. It then runs the pod's probes, checks a gateway's certificates, and finally drains the proxy. It exits
// if Envoy does. Until the kubelet has restarted the container, the pod's probes fail, and so do its connections.
//
// The hook waits for the barrier for at most 30 seconds, and deleting the pod also waits for that. Afterwards, the kubelet
// tries the pod's own containers about every 12 seconds. Its Event says "failed to prepare subPath for volumeMount
// chancery-proxy-ready". An ephemeral container is not held back, because it cannot mount a subPath.
//
// Once Envoy is ready, it stops logging warnings about its configuration. `chancery why` and the agent's log show what
// it rejects.
//
// Other admission webhooks may change the image, resources, environment and mounts of an injected container. If they
// change its position, command, user or privileges, Chancery's webhook changes them back. It also removes the service
// account's token from that container.
//
// The program tests the capture rules with a connection, for which the addresses 127.150.0.6 and ::6 are reserved. The
// test fails in a sandbox such as gVisor or Kata, which has its own network stack. The value `mesh.injection.capture`
// affects only new pods, and each pod's label `chancery.dev/capture` shows which method it uses.
//
// On OpenShift, the fixed UID needs the SCC `nonroot-v2`. That SCC assigns no UID to the application, so its image or
// `runAsUser` must name one.
//
// # Resources
//
// The value `mesh.injection.resources` sets the proxy's default requests and limits. The webhook adjusts them to fit the
// namespace's LimitRanges for containers. If a ResourceQuota requires a CPU limit and nothing else sets one, the proxy
// gets 500m.
//
// If a pod has the QoS class Guaranteed, the webhook keeps that class by setting the proxy's requests to its limits. By
// default, that reserves 500m and 512Mi. To change these amounts, set the `-limit` annotations. A `-request` annotation
// below its `-limit` annotation makes the pod Burstable.
//
// # Probes
//
// The kubelet has no certificate, so a STRICT port would refuse its probes. The webhook therefore redirects HTTP, TCP
// and gRPC probes, and HTTP lifecycle hooks, to port 15020 of the proxy's container. That port is not captured, so
// probes pass under any policy.
//
// Each probe gets a random path on that port. The container runs the original probe inside the pod, from 127.0.0.6 or
// ::6, and answers only 200 or 503. If a probe fails, the proxy's log says why. The webhook does not change probes that
// set `host`. A bare Pod's probes therefore differ from its manifest, and Kubernetes refuses a second `kubectl apply`.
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
