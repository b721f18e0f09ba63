package board

import (
	"reflect"
	"testing"
)

func TestSiblingCRLsAreStoredAsASample(t *testing.T) {
	var full []Laggard
	for i := range uint64(MaxSample) {
		full = append(full, Laggard{Consumer: i + 1, Name: "pod", Why: "lags"})
	}
	programs := []VerifierCount{{Verifier: "envoy/1.40", Count: 2}}
	for _, e := range []Evidence{{}, {Verifiers: programs}, {Sample: full}, {Sample: full, Verifiers: programs}} {
		e.SiblingCRLs = "0a0b0c 010203"
		data, err := e.append(nil)
		if err != nil {
			t.Fatal(err)
		}
		r := &reader{rest: data}
		got := r.evidence()
		if r.bad || got.SiblingCRLs != e.SiblingCRLs || !reflect.DeepEqual(got.Verifiers, e.Verifiers) ||
			len(got.Sample) != min(len(e.Sample), MaxSample-e.reservedSlots()) {
			t.Errorf("%+v reads as %+v", e, got)
		}
	}
}
