// Package broker serves the SPIFFE Broker API, with which a proxy gets the SVIDs of the workloads that it represents.
//
// The endpoint is a Unix socket with mutual TLS. A broker must present the SVID of a listed identity, and its process
// must be attested for that identity on this host. Each call is answered by the Workload API's own code, as if the
// referenced workload had made it.
package broker
