package simulation

import (
	"crypto/x509"
	"maps"
	"slices"

	"github.com/chancery-project/chancery/ca"
)

// A keyChoice has settings for the key types of a world's CAs.
type keyChoice struct {
	keys string // entries of the group `keys`
	jwt  string // jwt.keyType; empty for the default
}

// keyChoices are the values of Layout.Keys.
var keyChoices = map[string]keyChoice{
	"p384-root": {keys: "type: p384, issuerType: p256"},
	"p384":      {keys: "svidType: p384", jwt: "ES384"},
}

// chooseKeys gives each choice to one seed in 16. That is few, because P-384 makes a seed several times as expensive.
func chooseKeys(seed uint64) string { return map[uint64]string{9: "p384-root", 10: "p384"}[seed%16] }

// hasKeys reports whether a workload's SVID, its issuer and all its roots have the key types in the arguments.
func (s *sim) hasKeys(args []string) bool {
	if !s.hasSVID(args) {
		return false
	}
	v := s.workloadOn(args[0]).X509()
	roots := slices.Concat(slices.Collect(maps.Values(v.Roots))...)
	have := func(want string, all ...*x509.Certificate) bool {
		return !slices.ContainsFunc(all, func(c *x509.Certificate) bool {
			kt, _ := ca.TypeOf(c.PublicKey)
			return string(kt) != want
		})
	}
	return have(args[1], v.Chain[0]) && have(args[2], v.Chain[1]) && have(args[3], roots...)
}
