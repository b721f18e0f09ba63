package server

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/server/sources"
	"github.com/chancery-project/chancery/trust"
)

// Sources are the groups of a config that supply roots, issuers and keys. The chart checks them before it restarts the
// servers with that config.
type Sources struct{ settings Settings }

// ParseSources validates the groups issuer, parent, keys, previous and rotation.replace of a config. It opens nothing.
func ParseSources(data []byte) (*Sources, error) {
	parsed := new(Sources)
	s := &parsed.settings
	err := config.Decode(data, &s.Config)
	if err != nil {
		return nil, err
	}
	s.keys, err = sources.ParseKeys(s.Keys)
	if err != nil {
		return nil, err
	}
	if s.keys.Local() {
		return nil, errors.New("keys.dir is local to one server; remove keys to seal them in the state, or use " +
			"pkcs11, kms or secrets")
	}
	s.parent, err = sources.ParseParent(s.Parent)
	if err != nil {
		return nil, err
	}
	s.replacement, err = s.Rotation.Replace.Parse()
	if err != nil {
		return nil, err
	}
	if err := errors.Join(s.Issuer.check(), s.parsePrevious()); err != nil {
		return nil, err
	}
	return parsed, nil
}

// CheckKeys returns an error if a server that starts with these sources would lack a key that signs.
// The remedies name the chart's values. Directories that this process cannot see are assumed to have the key.
func (parsed *Sources) CheckKeys(doc *document.Document, td trust.Domain, now time.Time) error {
	s := &parsed.settings
	state := doc.Of(td)
	lacks := func(ref string) bool { return ref != "" && !serves(s.Keys, ref) && !serves(s.Previous.Keys, ref) }
	if b := state.BundleKey; b != nil && lacks(b.KeyRef) {
		return fmt.Errorf("the bundle key is %q, and no store in the new values has it; keep that store as "+
			"server.config.previous.keys until `chancery bundle-key rotate` has replaced the key", b.KeyRef)
	}
	active, _ := doc.Active(td, document.KindIssuer) // under an external root there may be none yet
	for _, x := range []*document.Authority{active, state.Succession().Second()} {
		switch {
		case x == nil || x.Expired(now):
		case lacks(x.KeyRef):
			return fmt.Errorf("issuer %s signs with the key %q, and no store in the new values has it; keep that "+
				"store as server.config.previous.keys until a rotation has replaced root %s", x.ID, x.KeyRef, x.RootID())
		case !x.HasKey() && !s.replacesCompromised() && !s.Issuer.mayHold(x) && !s.Previous.Issuer.mayHold(x):
			return fmt.Errorf("issuer %s signs with plugged-in files, and no Secret in the new values has its key; "+
				"keep its Secret as server.cacertsSecret, or as server.previousCacertsSecret beside a new one, until "+
				"it is replaced. If the Secret is lost, set server.config.rotation.replace to "+
				"{root: %s, with: generate, reason: compromised}", x.ID, x.RootID())
		}
	}
	return nil
}

// MayBringRoot reports whether a server with these sources may replace or renew an expired root by itself.
func (parsed *Sources) MayBringRoot(now time.Time) bool {
	s := &parsed.settings
	if p := s.Issuer.plugged(); p != nil {
		set, err := plugged.Read(p.Dir, p.Layout)
		if err != nil || advice.ExpiredRoots(set.Roots, now) == nil { // the files may be out of sight
			return true
		}
	}
	return s.replacement != nil || s.Parent != nil
}

// replacesCompromised reports whether the config replaces a compromised root, whose key may be lost.
func (s *Settings) replacesCompromised() bool {
	return s.replacement != nil && s.replacement.Reason == document.ReasonCompromised && !s.replacement.Rollback
}

// serves reports whether a key store is of the kind that a key's reference names, judging by the reference's scheme.
func serves(c sources.KeysConfig, ref string) bool {
	scheme, _, _ := strings.Cut(ref, ":")
	return (scheme == "secret" && c.Secrets != nil) || strings.HasPrefix(c.PKCS11+c.KMS, scheme+":")
}

// mayHold reports whether the directory has an issuer's key, or may have it because this process cannot see the
// directory.
func (c *IssuerConfig) mayHold(x *document.Authority) bool {
	p := c.plugged()
	if p == nil {
		return false
	}
	if _, err := os.Stat(p.Dir); err != nil {
		return true
	}
	set, err := plugged.Read(p.Dir, p.Layout)
	if err != nil {
		return false
	}
	cert, err := x.X509()
	return err == nil && trust.SameKey(cert.PublicKey, set.Key.Public())
}

// HasSavedKey reports whether a server with these settings would start with the saved key of the active issuer.
func (s *Settings) HasSavedKey(doc *document.Document) bool {
	sealer, err := keys.LoadSealer(s.State.SealingKey)
	line, _ := doc.LineageKey(s.domain)
	c := authority.Config{Domain: line, Sealer: sealer, Plugged: s.plugged(), SavedKeys: s.SavedKeys()}
	return err == nil && c.HasSavedKey(doc)
}
