//go:build pkcs11 && cgo

package hsmtest

import (
	"testing"

	p11 "github.com/miekg/pkcs11"
)

// CloseAllSessions closes every session with the first token of a module that this process has loaded.
func CloseAllSessions(t testing.TB, module string) {
	t.Helper()
	lib := p11.New(module)
	lib.Initialize() // fails harmlessly, because the module is already initialized
	slots, err := lib.GetSlotList(true)
	if err != nil {
		t.Fatal(err)
	}
	if err := lib.CloseAllSessions(slots[0]); err != nil {
		t.Fatal(err)
	}
}
