package server

import (
	"fmt"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/server/sources"
	"github.com/chancery-project/chancery/trust"
)

// CheckKeys returns an error if a server that starts with these sources would lack a key that signs.
// The remedies name the chart's values. Directories that this process cannot see are assumed to have the key.
func (s *Sources) CheckKeys(doc *document.Document, td trust.Domain, now time.Time) error {
	c := s.config
	state := doc.Of(td)
	lacks := func(ref string) bool { return ref != "" && !serves(c.Keys, ref) && !serves(c.Previous.Keys, ref) }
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
		case !x.HasKey() && !s.replacesCompromised() && !mayHold(c.Issuer, x) && !mayHold(c.Previous.Issuer, x):
			return fmt.Errorf("issuer %s signs with plugged-in files, and no Secret in the new values has its key; "+
				"keep its Secret as server.cacertsSecret, or as server.previousCacertsSecret beside a new one, until "+
				"it is replaced. If the Secret is lost, set server.config.rotation.replace to "+
				"{root: %s, with: generate, reason: compromised}", x.ID, x.RootID())
		}
	}
	return nil
}

// MayBringRoot reports whether a server with these sources may replace or renew an expired root by itself.
func (s *Sources) MayBringRoot(now time.Time) bool {
	if p := pluggedIn(s.config.Issuer); p != nil {
		set, err := plugged.Read(p.Dir, p.Layout)
		if err != nil || advice.ExpiredRoots(set.Roots, now) == nil { // the files may be out of sight
			return true
		}
	}
	return s.replacement != nil || s.config.Parent != nil
}

// replacesCompromised reports whether the config replaces a compromised root, whose key may be lost.
func (s *Sources) replacesCompromised() bool {
	return s.replacement != nil && s.replacement.Reason == document.ReasonCompromised && !s.replacement.Rollback
}

// serves reports whether a key store is of the kind that a key's reference names, judging by the reference's scheme.
func serves(c sources.KeysConfig, ref string) bool {
	scheme, _, _ := strings.Cut(ref, ":")
	return (scheme == "secret" && c.Secrets != nil) || strings.HasPrefix(c.PKCS11+c.KMS, scheme+":")
}
