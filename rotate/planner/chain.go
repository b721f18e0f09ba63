package planner

import (
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust/pki"
)

// shortRoot is the remaining lifetime below which a plan warns of a new root.
const shortRoot = 30 * 24 * time.Hour

// chainCheck says what a new root or chain will break, for plans, for the start of a rotation, and for its gate chain.
type chainCheck struct {
	config  *Config
	roots   *NewRoots
	crlGaps *CRLGaps

	names nameCheck
}

// breaks returns what is certain to fail under a path that ends with a new root. It may have only that root.
func (cc *chainCheck) breaks(path []*x509.Certificate) (all []string) {
	if len(path) == 0 {
		return nil
	}
	root := path[len(path)-1]
	now := time.Now()
	current := cc.activeRoot()
	if current != nil && root.NotAfter.Before(current.NotAfter) && root.NotAfter.Sub(now) < cc.config.LeafTTL {
		all = append(all, fmt.Sprintf("root %q expires at %s, sooner than a new SVID would (profile.maxTTL is %s)",
			root.Subject, text.Time(root.NotAfter), text.FlagValue(cc.config.LeafTTL)))
	}
	if cc.losesDerivedNames(path) {
		all = append(all, "it allows no common name, so SVIDs would lose their derived ones")
	}
	return append(all, cc.excludedNames(path, now)...)
}

// losesDerivedNames reports whether SVIDs have derived common names now, and would have none under a path.
func (cc *chainCheck) losesDerivedNames(path []*x509.Certificate) bool {
	current := cc.config.Authority.Signing.InUse()
	if current == nil || cc.config.DerivesNames == nil || !cc.config.DerivesNames() {
		return false
	}
	return slices.ContainsFunc(path, pki.ConstrainsSubjects) &&
		!slices.ContainsFunc(current.Path(), pki.ConstrainsSubjects)
}

// excludedNames describes the holders of names that a new path excludes. It ignores the names that the chain in use
// excludes too. Those fail already, and must not keep an issuer from being renewed.
func (cc *chainCheck) excludedNames(path []*x509.Certificate, now time.Time) []string {
	current := cc.config.Authority.Signing.InUse()
	if cc.config.Names == nil {
		return nil
	}
	return cc.names.excluded(path, now, func(f func(string, []string, string)) {
		cc.config.Names(func(holder string, dns []string, commonName string) {
			if current == nil || current.CheckNames(dns, commonName) == nil {
				f(holder, dns, commonName)
			}
		})
	})
}

// activeRoot returns the certificate of the active root, or nil.
func (cc *chainCheck) activeRoot() *x509.Certificate {
	root, err := cc.config.Authority.Document().Active(cc.config.Domain, document.KindRoot)
	if err != nil {
		return nil
	}
	cert, _ := root.X509()
	return cert
}

// notes says what may break under an external root, depending on programs whose settings no server knows.
func (cc *chainCheck) notes(doc *document.Document, root *x509.Certificate, now time.Time) (notes []string) {
	add := func(format string, args ...any) { notes = append(notes, fmt.Sprintf(format, args...)) }
	path := cc.roots.knownPath(root)
	currentLength := 0
	if root != nil && root.NotAfter.Sub(now) < shortRoot {
		add("the new root expires in %s; plan its replacement now", text.Duration(root.NotAfter.Sub(now)))
	}
	if issuer := cc.config.Authority.Signing.InUse(); issuer != nil {
		currentLength = len(issuer.Path())
	}
	const depth = "verifiers that limit the depth, such as nginx with ssl_verify_depth, must allow"
	switch {
	case len(path) > max(currentLength, 1):
		add("the chain grows from %d to %d CA certificates; %s that", currentLength, len(path), depth)
	case len(path) <= 1:
		add("the chain has %d CA certificates now, and the new one is not known yet; %s a longer one. Gate %s checks "+
			"its name constraints when its issuer arrives", currentLength, depth, phases.GateChain)
	}
	// While files are in use, this is one of Plan.Breaks.
	if root != nil && len(cc.crlGaps.GapBreaks(root)) == 0 {
		if gap := cc.crlGaps.gapUnderRoot(doc, root); gap != "" {
			add("no files are in use now; with any, %s", gap)
		}
	}
	return notes
}
