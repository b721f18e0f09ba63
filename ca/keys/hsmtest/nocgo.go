//go:build pkcs11 && !cgo

package hsmtest

import "testing"

// CloseAllSessions fails, because no module can be loaded without cgo.
func CloseAllSessions(t testing.TB, _ string) {
	t.Helper()
	t.Fatal("the build tag pkcs11 needs CGO_ENABLED=1")
}
