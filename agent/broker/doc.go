// Package broker serves the SPIFFE Broker API, with which a proxy gets the SVIDs of the workloads that it represents.
//
// The endpoint is a Unix socket with mutual TLS. A broker must present the SVID of a listed identity, and its process
// must be attested for that identity on this host. Each call is answered by the Workload API's own code, as if the
// referenced workload had made it.
//
// # References
//
// A WorkloadPIDReference gets what that process would get from the Workload API, and the broker must be in the agent's
// PID namespace. A KubernetesObjectReference to pods of the group core, by key, UID or both, gets that pod's identity
// if it runs on this node. Other Kubernetes objects have no identity. A broker never gets the agent's own identity.
//
// Both the X.509 and the JWT profile are served. The socket is /run/chancery-broker/broker.sock, on a machine as on
// Kubernetes.
//
// # Rotations
//
// A rotation waits until the broker has the new roots and SVIDs for each of its workloads. chancery rotate status names
// both the broker and the workload. The API has no acknowledgments, so the rotation counts an update as accepted once
// the agent has sent it, as with the Workload API. If a stream has closed, the rotation waits until the SVIDs sent on
// it have expired, or the workload's pod is gone.
package broker
