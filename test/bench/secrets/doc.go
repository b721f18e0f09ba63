// Package secrets measures the issuer for cert-manager, beside cert-manager's own CA issuer:
//
//	go test ./test/bench/secrets -bench . -benchtime 1x -timeout 2h -certificates 500,5000
//
// For each size and each issuer, it starts a real API server, real cert-manager and three replicas. It creates the
// Certificates at once, with P-256 keys and 50 to a namespace, and waits until all are ready. It reports that time, the
// time from a request's approval to its answer, and the CPU time of cert-manager and of the three replicas.
//
// With Chancery's issuer, it then rotates the root, which renews each Secret three times. The waits for the kubelet and
// for readers are set to seconds, because they do not depend on the size.
package secrets
