package csr

import (
	"errors"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

type withoutIssuers struct{ Authority }

func (withoutIssuers) Issuers() (*authority.Pair, error) { return nil, errors.New("no issuer") }

// A final denial would keep the caller from trying another replica.
func TestAReplicaWithoutIssuersJudgesNoCertificate(t *testing.T) {
	s := &validity{authority: withoutIssuers{}}
	if _, _, d := s.verifyWorkload(nil); d == nil || d.Reason != ReasonNotReady {
		t.Errorf("got %v", d)
	}
}

func TestNoIssuerIsSignedForARequestThatWasNotAdmitted(t *testing.T) {
	id := pkitest.Must(trust.ParseID("spiffe://td/ns/chancery/sa/east"))
	refusal := &Denial{Reason: "busy"}
	call := Call{Caller: Caller{ID: id, Method: MethodToken}, Read: func(proto.Message) *Denial { return refusal }}
	c := DownstreamConfig{Domain: id.Domain(), Grants: map[trust.ID]DownstreamGrant{id: {}}}
	if answer, d := c.sign(t.Context(), call); answer != nil || d != refusal {
		t.Errorf("got %v and %v", answer, d)
	}
}
