// Package certmanager tests Chancery as an issuer for cert-manager, with a real API server and three replicas.
//
// The quick test has only cert-manager's CRDs, and writes the requests itself. The long tests run the tool cert-manager
// from test/tools. Both use the Certificates in testdata. The benchmark in test/bench/secrets shares the harness.
package certmanager
