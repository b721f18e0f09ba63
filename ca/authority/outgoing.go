package authority

import (
	"context"
	"errors"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
)

// OutgoingRoot returns the ID of the root that a rotation has stopped issuing under but has not retired yet, or "".
// A root whose keys may be stolen is not returned, nor is the new root that a rollback removes.
func (s *Signing) OutgoingRoot() string {
	r := s.replica.Document().OrEmpty(s.config.Domain).Rotation
	if r == nil || r.Kind != document.KindRoot {
		return ""
	}
	stoppedIssuing := r.Phase == document.PhaseActivate || r.Phase == document.PhaseReissue
	if !stoppedIssuing || r.Back || r.Reason == document.ReasonCompromised {
		return ""
	}
	return r.FromRoot
}

// OutgoingIssuer returns the last issuer under OutgoingRoot. It is for the server's own certificate only: the rotation
// does not wait for the certificates that this issuer signs.
func (s *Signing) OutgoingIssuer(ctx context.Context) (*ca.Issuer, error) {
	if err := s.replica.MaySign(); err != nil {
		return nil, err
	}
	doc := s.replica.Document()
	state := doc.OrEmpty(s.config.Domain)
	if state.Rotation == nil || s.OutgoingRoot() == "" {
		return nil, errors.New("no root is being replaced")
	}
	x := state.Succession().Predecessor()
	if x == nil || x.Tainted != nil || outsideValidity(x, time.Now()) {
		return nil, errors.New("the issuer under the old root has expired or is tainted")
	}
	issuer, err := s.cache.Open(ctx, doc, x)
	return issuer.Issuer, err
}
