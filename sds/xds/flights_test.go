package xds

import (
	"slices"
	"testing"
)

// An ACK or NACK matches one response by its nonce: only the latest in state-of-the-world xDS, any in delta xDS. The
// number of unanswered responses kept is bounded.
func TestFlights(t *testing.T) {
	var f Flights[string]
	one := f.Launch([]string{"a"})
	two := f.Launch([]string{"b", "c"})
	three := f.Launch([]string{"d"})
	if one == two || two == three {
		t.Fatalf("nonces %q, %q and %q", one, two, three)
	}
	if items, ok := f.Land(two, true); ok || items != nil {
		t.Errorf("a stale answer brings %q, %t", items, ok)
	}
	if items, ok := f.Land(two, false); !ok || !slices.Equal(items, []string{"b", "c"}) {
		t.Errorf("the answer to the second brings %q, %t", items, ok)
	}
	if items, ok := f.Land(one, false); !ok || items != nil { // answering a later response also settled this one
		t.Errorf("the answer to the first brings %q, %t", items, ok)
	}
	if items, ok := f.Land(three, true); !ok || !slices.Equal(items, []string{"d"}) {
		t.Errorf("the answer to the last brings %q, %t", items, ok)
	}
	if items, ok := f.Land(three, true); !ok || items != nil {
		t.Errorf("the same answer again brings %q, %t", items, ok)
	}
	for range maxFlights + 10 {
		f.Launch(nil)
	}
	if len(f.open) != maxFlights {
		t.Errorf("%d responses without an answer are kept; want %d", len(f.open), maxFlights)
	}
}
