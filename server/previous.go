package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/server/sources"
)

// PreviousConfig holds the sources that the server is moving away from.
type PreviousConfig struct {
	// Issuer holds the former plugged-in files, if `issuer` now names another directory. Their key signs until the new
	// issuer is active.
	Issuer *IssuerConfig `json:"issuer,omitempty"`
	// Parent is the former parent CA. It renews the issuer under any root that `parent` does not sign under.
	Parent *sources.ParentConfig `json:"parent,omitempty"`
	// Keys is the former key store. Its keys are used and deleted as usual, and no key is created there.
	Keys sources.KeysConfig `json:"keys,omitzero"`
}

// parsePrevious validates the group `previous`.
func (s *Settings) parsePrevious() (err error) {
	if err := s.Previous.Issuer.check(); err != nil {
		return fmt.Errorf("previous.%w", err)
	}
	if s.Issuer == nil { // without a successor, the previous files are the current ones
		s.Issuer = s.Previous.Issuer
		s.Previous.Issuer = nil
	}
	s.previousParent, err = sources.ParseParent(s.Previous.Parent)
	if err != nil {
		return fmt.Errorf("previous.%w", err)
	}
	s.parent.SetDomain(s.domain)
	if s.previousParent.Followed().Pin != "" {
		return errors.New("previous.parent.chancery.bundleKey: only `parent` can be followed; set serverRoots instead")
	}
	if s.parent == nil { // likewise for the parent
		s.parent = s.previousParent
		s.previousParent = nil
	}
	s.previousKeys, err = sources.ParsePreviousKeys(s.Previous.Keys)
	if err != nil {
		return fmt.Errorf("previous.%w", err)
	}
	return nil
}

// OpenKeys opens the configured key store and the previous one, as one store. It returns nil if there is neither.
func (s *Settings) OpenKeys(ctx context.Context, sealer *keys.Sealer, logger *slog.Logger) (sources.KeyStore, error) {
	k := sources.OpenKeyStores(ctx, s.keys, s.previousKeys, sealer, logger)
	if err := k.Err(); err != nil || k.Store() == nil {
		return nil, errors.Join(err, k.Close())
	}
	return k, nil
}
