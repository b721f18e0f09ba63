package hub

import (
	"fmt"
	"testing"
	"time"
)

func TestLargeHoldersAreFoundAmongManyIdentities(t *testing.T) {
	h := New(Config{})
	now := time.Now()
	for i := range 20_000 {
		h.Issuances.Add(Native, fmt.Sprint("spiffe://td/", i), now.Add(time.Hour))
		if i%4 == 0 {
			h.Issuances.Add(Native, "spiffe://td/flood", now.Add(time.Hour+time.Duration(i%3)*volumeStep))
		}
	}
	got := h.Issuances.LargeHolders(now, 1000)
	if n := got["spiffe://td/flood"]; len(got) != 1 || n > 5000 || n < 5000-25_000/volumeIdentities {
		t.Errorf("got %v; want about 5,000 of one identity", got)
	}
	if got := h.Issuances.LargeHolders(now.Add(2*time.Hour), 1); len(got) > 0 {
		t.Errorf("after their expiry: %v", got)
	}
}
