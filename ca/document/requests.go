package document

import (
	"context"
	"crypto"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/trust"
)

// RequestedIssuer is an issuer that has a key and no certificate yet.
type RequestedIssuer struct {
	ID      string    `json:"id"`               // of the key
	Key     []byte    `json:"key,omitempty"`    // sealed PKCS#8
	KeyRef  string    `json:"keyRef,omitempty"` // or its key store reference
	Created time.Time `json:"created"`
	// ByAdmin is set in DomainState.RequestedNext if an admin has made the request, and not a parent CA's renewal.
	ByAdmin bool `json:"byAdmin,omitempty"`
}

// Requests returns the pending requests.
func (s *DomainState) Requests() []*RequestedIssuer {
	return slices.DeleteFunc([]*RequestedIssuer{s.Requested, s.RequestedNext},
		func(r *RequestedIssuer) bool { return r == nil })
}

// DropRequests discards the pending requests for which drop returns true, or all if it is nil.
func (s *DomainState) DropRequests(drop func(*RequestedIssuer) bool) {
	for _, r := range []**RequestedIssuer{&s.Requested, &s.RequestedNext} {
		if *r != nil && (drop == nil || drop(*r)) {
			*r = nil
		}
	}
}

// MergeRequests moves RequestedNext, if there is one, to Requested, and so replaces the request that was there.
func (s *DomainState) MergeRequests() {
	if r := s.RequestedNext; r != nil {
		r.ByAdmin = false
		s.Requested = r
		s.RequestedNext = nil
	}
}

// sealContext returns the associated data of the sealed key. Changing the text makes stored keys unreadable.
func (r *RequestedIssuer) sealContext(td trust.Domain) string {
	return fmt.Sprintf("key %s of the requested issuer of %s", r.ID, td)
}

// Open returns the key in the form that Add takes.
func (r *RequestedIssuer) Open(ctx context.Context, td trust.Domain, s *keys.Sealer, store keys.Store) (Key, error) {
	var signer crypto.Signer
	var err error
	switch {
	case r.KeyRef == "":
		signer, err = unseal(r.Key, r.sealContext(td), s)
	case store == nil:
		err = fmt.Errorf(
			"the key of the requested issuer is in a key store, as %s; set `keys` in the config to that store",
			r.KeyRef)
	default:
		signer, err = store.Open(ctx, r.KeyRef)
	}
	return Key{signer, r.KeyRef}, err
}

// NewRequestedIssuer returns a pending request for a key with the given ID.
func NewRequestedIssuer(line trust.Domain, id string, key Key, s *keys.Sealer) (_ *RequestedIssuer, err error) {
	r := &RequestedIssuer{ID: id, KeyRef: key.Ref, Created: time.Now().UTC().Truncate(time.Second)}
	if key.Ref == "" {
		r.Key, err = seal(key.Signer, r.sealContext(line), s)
	}
	return r, err
}

// Resealed returns a copy whose key, if it has one, is sealed with the primary sealing key.
func (r RequestedIssuer) Resealed(line trust.Domain, s *keys.Sealer) (_ *RequestedIssuer, err error) {
	r.Key, err = s.Reseal(r.Key, r.sealContext(line))
	return &r, err
}
