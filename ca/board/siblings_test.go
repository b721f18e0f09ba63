package board

import (
	"fmt"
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
		for _, texts := range [][2]string{{"0a0b0c 010203", ""}, {"0a0b0c", "mesh.example"}, {"", "mesh.example"}} {
			e.SiblingCRLs = texts[0]
			e.ZtunnelDomain = texts[1]
			data, err := e.append(nil, false)
			if err != nil {
				t.Fatal(err)
			}
			r := &reader{rest: data}
			got := r.evidence(false)
			if r.bad || [2]string{got.SiblingCRLs, got.ZtunnelDomain} != texts ||
				!reflect.DeepEqual(got.Verifiers, e.Verifiers) ||
				len(got.Sample) != min(len(e.Sample), MaxSample-e.reservedSlots()) {
				t.Errorf("%+v reads as %+v", e, got)
			}
		}
	}
}

func TestFactsYieldToAllOtherSlots(t *testing.T) {
	for programs, want := range map[int]string{MaxVerifiers - 1: "x", MaxVerifiers: ""} {
		var e Evidence
		for _, s := range e.textFields() {
			*s.value = "x"
		}
		for i := range programs {
			e.Verifiers = append(e.Verifiers, VerifierCount{Verifier: fmt.Sprint("envoy/1.", i), Count: 1})
		}
		data, err := e.append(nil, false)
		e.facts = want
		e.Files = ""
		if got := (&reader{rest: data}).evidence(false); err != nil || !reflect.DeepEqual(got, e) {
			t.Errorf("%+v reads as %+v: %v", e, got, err)
		}
	}
}
