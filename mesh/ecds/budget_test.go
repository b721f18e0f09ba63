package ecds

import (
	"errors"
	"testing"

	"github.com/chancery-project/chancery/policy"
)

func TestBudgetLimitsCompiledPorts(t *testing.T) {
	w := NewWorkload(nil)
	full := false
	charged := 0
	w.LimitCompiled(func(size int) error {
		if charged = size; full {
			return errors.New("no room")
		}
		return nil
	})
	set := &policy.Set{Peer: policy.PeerModes{Mode: policy.Strict}}
	if _, err := w.Enforce(set); err != nil {
		t.Fatal(err)
	}
	first := charged
	if _, err := w.policies.chain(scope{port: 80}); err != nil || first == 0 || charged <= first {
		t.Fatalf("charged %d and then %d bytes: %v", first, charged, err)
	}
	full = true
	if _, err := w.policies.chain(scope{port: 81}); err == nil {
		t.Error("another port is compiled")
	}
	if _, err := w.Enforce(set); err != nil {
		t.Errorf("the previous set stays in effect: %v", err)
	}
}
