// Package testenv checks what a test needs of the machine, and gives it its random inputs. Only tests import it.
//
// Where a tool or a privilege is missing, the test skips and says why. Only the stages of test/stages make it fail
// instead, so `go test ./...` passes wherever Go is installed.
//
// The random inputs are the same in every run, unless CHANCERY_SEED is another number or "new". A test must pass with
// every seed. An assertion that holds only for most draws needs testing/cryptotest.SetGlobalRandom instead.
package testenv
