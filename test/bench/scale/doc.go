// Command scale measures a server with the chart's configuration against a simulated Kubernetes cluster. It reports CPU
// time, allocations, memory and bytes. A busy machine inflates the CPU time, because the caches are shared.
//
// The API server is a fake with streaming lists: pods of 7 kB, a Service for 15 of them and a node for 30. Simulated
// node agents report an SVID for each pod, but request none. Memory is anonymous resident memory, which a container's
// limit cannot reclaim. The server sees the limit of -limit in its control group, but nothing enforces it.
//
// With -steady, it also measures the server while it issues a certificate each second, as a real one always does.
//
// With -proxies, it also measures a real node agent whose simulated proxies each call -dials Services.
//
// With -baseline, it measures another binary in turns with this code, and prints the medians.
//
// With -template, it measures this code with and without a ClusterSPIFFEID, and fails if that costs over 10% of memory.
//
// It runs in new network and mount namespaces, so it needs Linux, ip, and root or user namespaces.
package main
