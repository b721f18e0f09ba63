package document

import (
	"encoding/json"
	"testing"
	"time"
)

func TestTheMarkOfAHeldRevocationIsAnOrdinaryID(t *testing.T) {
	plain := Revocation{ID: "0123456789abcdef", Time: time.Date(2027, 1, 2, 3, 4, 5, 6, time.UTC)}
	s := DomainState{Revocations: []Revocation{plain, plain}}
	held := s.Revocations.HoldNewest()
	var stored []Revocation
	data, err := json.Marshal(s.Revocations)
	if err != nil || json.Unmarshal(data, &stored) != nil || stored[0].Held() || !stored[1].Held() {
		t.Errorf("stored as %s: %v", data, err)
	}
	// Stored documents depend on this value.
	if held.ID != "01234567b62d3d79" {
		t.Errorf("the ID is %s", held.ID)
	}
}
