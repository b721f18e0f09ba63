// Package e2e holds the end-to-end tests: Chancery's own binary next to a real kube-apiserver with etcd, real Envoys
// and a real Istio pilot-agent, all on loopback.
//
// It has the harness that starts and stops those parts (files tools, process, kube, tokens, pki, envoy, load, pilot,
// sds, product) and the tests of the whole. It uses no mocks, fixed waits or fixed ports. Everything but this comment
// is in _test.go files.
//
// The tools come from `test/tools/install.sh`. A test whose tool is missing is skipped, or fails in `.ci/run`; `go test
// -short` skips every test that starts a process. test/stages divides the tests by their tools and their length.
package e2e
