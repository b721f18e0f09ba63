// Package csr implements the certificate signing endpoint: it authenticates callers, authorizes the requested identity,
// and has the certificate issued.
//
// A request passes through these files: authenticate.go turns a token or client certificate into a Caller; identity.go
// derives the SPIFFE ID; admit.go waits for a slot; request.go parses the CSR; issue.go signs. istio.go, native.go and
// downstream.go are the gRPC services, method.go is their shared code, and server.go serves them.
//
// The identity never comes from the CSR. Only its public key is used, and a CSR with names that differ from the derived
// identity is denied. Every denial has a stable reason, which is the same in the audit log, the metrics and the status
// details. Kubernetes is behind the Cluster interface, which csr/kube implements.
package csr
