package fleet

import (
	"bytes"
	"encoding/json"
	"math/rand/v2"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

func TestOneChangeIsSmallInEveryFleet(t *testing.T) {
	source := rand.NewChaCha8([32]byte{})
	random := func(n int) []byte {
		out := make([]byte, n)
		source.Read(out)
		return out
	}
	encode := func(st *state) *responses {
		payload, _ := json.Marshal(st)
		return newResponses(&adminv1.FollowResponse{State: payload, Signature: random(64)})
	}
	for _, clusters := range []int{10, 100, 1000} {
		st := new(state)
		for range clusters {
			st.CRLs = append(st.CRLs, document.IssuerCRL{Chain: [][]byte{random(500)}, CRL: random(300)})
		}
		before := encode(st)
		st.CRLs[clusters/2].CRL = random(340)
		st.Version = 100
		next := encode(st)
		for previous, most := range map[*responses]int{before: 2000, nil: trust.MaxParentState} {
			var got adminv1.FollowResponse
			message, err := next.after(previous)
			if err != nil || len(message) > most || proto.Unmarshal(message, &got) != nil {
				t.Fatalf("%d clusters: a message of %d bytes, %v; want at most %d", clusters, len(message), err, most)
			}
			var base []byte
			if previous != nil {
				base = previous.whole.GetState()
			}
			whole, err := applyDelta(base, got.GetState())
			if err != nil || !bytes.Equal(whole, next.whole.GetState()) {
				t.Errorf("%d clusters: the state arrives changed: %v", clusters, err)
			}
		}
	}
}

func TestBadDeltasAreRefused(t *testing.T) {
	previous := []byte(`{"version":1}`)
	huge, err := makeDelta(previous, make([]byte, 2*trust.MaxParentState+1))
	if err != nil {
		t.Fatal(err)
	}
	for name, delta := range map[string][]byte{"huge": huge, "cut": huge[:20], "text": []byte("no frame")} {
		if _, err := applyDelta(previous, delta); err == nil {
			t.Errorf("a delta that is %s was accepted", name)
		}
	}
}
