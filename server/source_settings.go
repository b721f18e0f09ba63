package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/backup"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/rotate/controller"
	"github.com/chancery-project/chancery/server/sources"
	"github.com/chancery-project/chancery/trust"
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

// Sources are the parsed groups of a config that supply roots, issuers and keys: issuer, parent, keys, previous and
// rotation.replace.
type Sources struct {
	config *Config
	keys   *sources.KeySettings
	// The others are nil if they are not configured.
	parent         *sources.ParentSettings
	previousKeys   *sources.KeySettings
	previousParent *sources.ParentSettings
	replacement    *controller.Replacement
}

// ParseSources validates only the sources of a config, and opens nothing. The chart checks them before it restarts the
// servers with that config.
func ParseSources(data []byte, extensions []Extension) (*Sources, error) {
	c := NewConfig(extensions)
	err := config.Decode(data, c)
	if err != nil {
		return nil, err
	}
	s := &Sources{config: c}
	s.keys, err = sources.ParseKeys(c.Keys)
	if err != nil {
		return nil, err
	}
	if s.keys.Local() {
		return nil, errors.New("keys.dir is local to one server; remove keys to seal them in the state, or use " +
			"pkcs11, kms or secrets")
	}
	s.parent, err = sources.ParseParent(c.Parent)
	if err != nil {
		return nil, err
	}
	if err := s.parseReplacement(); err != nil {
		return nil, err
	}
	if err := errors.Join(checkIssuerFiles(c.Issuer), s.parsePrevious(trust.Domain{})); err != nil {
		return nil, err
	}
	return s, nil
}

// parseReplacement validates rotation.replace.
func (s *Sources) parseReplacement() (err error) {
	if c := s.config.Rotation.Replace; c != nil {
		s.replacement, err = c.Parse()
	}
	return err
}

// parsePrevious validates the group `previous`. td is the config's trust domain.
func (s *Sources) parsePrevious(td trust.Domain) (err error) {
	c := s.config
	if err := checkIssuerFiles(c.Previous.Issuer); err != nil {
		return fmt.Errorf("previous.%w", err)
	}
	if c.Issuer == nil { // without a successor, the previous files are the current ones
		c.Issuer = c.Previous.Issuer
		c.Previous.Issuer = nil
	}
	s.previousParent, err = sources.ParseParent(c.Previous.Parent)
	if err != nil {
		return fmt.Errorf("previous.%w", err)
	}
	if s.previousParent != nil && s.previousParent.Followed().Pin != "" {
		return errors.New("previous.parent.chancery.bundleKey: only `parent` can be followed; set serverRoots instead")
	}
	if s.parent != nil {
		s.parent.SetDomain(td)
	} else { // likewise for the parent
		s.parent = s.previousParent
		s.previousParent = nil
	}
	s.previousKeys, err = sources.ParsePreviousKeys(c.Previous.Keys)
	if err != nil {
		return fmt.Errorf("previous.%w", err)
	}
	return nil
}

// HasParent reports whether a parent CA renews the issuer.
func (s *Sources) HasParent() bool { return s.parent != nil }

// followed describes the Chancery parent that the server follows. It is zero without one.
func (s *Sources) followed() sources.Followed {
	if s.parent == nil {
		return sources.Followed{}
	}
	return s.parent.Followed()
}

// plugged returns the plugged-in files together with the previous ones, or nil.
func (s *Sources) plugged() *authority.Plugged {
	p := pluggedIn(s.config.Issuer)
	if p != nil {
		p.Previous = pluggedIn(s.config.Previous.Issuer)
	}
	return p
}

// OpenKeys opens the configured key store and the previous one, as one store. It returns nil if there is neither.
func (s *Sources) OpenKeys(ctx context.Context, sealer *keys.Sealer, logger *slog.Logger) (sources.KeyStore, error) {
	k := sources.OpenKeyStores(ctx, s.keys, s.previousKeys, sealer, logger)
	if err := k.Err(); err != nil || k.Store() == nil {
		return nil, errors.Join(err, k.Close())
	}
	return k, nil
}

// AdviceSetup returns the parts of the config on which the steps of package advice depend.
func (s *Sources) AdviceSetup() advice.Setup {
	parent := s.followed()
	setup := advice.Setup{
		Siblings:      len(s.config.Siblings) > 0,
		ParentAddress: parent.Server, Cluster: parent.Cluster, ByAccount: parent.Pin != "" && !parent.Joins,
	}
	if e := s.config.BundleEndpoint; e != nil {
		setup.PeerRefresh = e.RefreshInterval()
	}
	return setup
}

// ExternalSecrets names the settings with secrets that a server holds, and that a recovery cannot replace.
func (s *Sources) ExternalSecrets() []string { return backup.ExternalSecrets(config.Tree(s.config)) }
