package planner

import (
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust/hostname"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file says what a new root or chain will break, for plans, for the start of a rotation, and for its gate chain.

const (
	// shortRoot is the remaining lifetime below which a plan warns of a new root.
	shortRoot = 30 * 24 * time.Hour
	// recheckNames is how long the names in use are taken to stay the same. Gates are evaluated every second.
	recheckNames = 5 * time.Second
)

// breaks returns what is certain to fail under a path that ends with a new root. It may have only that root.
func (pl *Planner) breaks(path []*x509.Certificate) (all []string) {
	if len(path) == 0 {
		return nil
	}
	root := path[len(path)-1]
	now := time.Now()
	current := pl.activeRoot()
	if current != nil && root.NotAfter.Before(current.NotAfter) && root.NotAfter.Sub(now) < pl.config.LeafTTL {
		all = append(all, fmt.Sprintf("root %q expires at %s, sooner than a new SVID would (profile.maxTTL is %s)",
			root.Subject, text.Time(root.NotAfter), text.FlagValue(pl.config.LeafTTL)))
	}
	if pl.losesDerivedNames(path) {
		all = append(all, "it allows no common name, so SVIDs would lose their derived ones")
	}
	return append(all, pl.excludedNames(path, now)...)
}

// losesDerivedNames reports whether SVIDs have derived common names now, and would have none under a path.
func (pl *Planner) losesDerivedNames(path []*x509.Certificate) bool {
	current := pl.config.Authority.Signing.InUse()
	if current == nil || pl.config.DerivesNames == nil || !pl.config.DerivesNames() {
		return false
	}
	return slices.ContainsFunc(path, pki.ConstrainsSubjects) &&
		!slices.ContainsFunc(current.Path(), pki.ConstrainsSubjects)
}

// excludedNames describes the holders of names that a new path excludes. It ignores the names that the chain in use
// excludes too. Those fail already, and must not keep an issuer from being renewed.
func (pl *Planner) excludedNames(path []*x509.Certificate, now time.Time) []string {
	current := pl.config.Authority.Signing.InUse()
	if pl.config.Names == nil {
		return nil
	}
	return pl.names.excluded(path, now, func(f func(string, []string, string)) {
		pl.config.Names(func(holder string, dns []string, commonName string) {
			if current == nil || current.CheckNames(dns, commonName) == nil {
				f(holder, dns, commonName)
			}
		})
	})
}

// activeRoot returns the certificate of the active root, or nil.
func (pl *Planner) activeRoot() *x509.Certificate {
	root, err := pl.config.Authority.Document().Active(pl.config.Domain, document.KindRoot)
	if err != nil {
		return nil
	}
	cert, _ := root.X509()
	return cert
}

// nameCheck remembers which names the constraints of the last path exclude.
type nameCheck struct {
	mu      sync.Mutex
	path    []*x509.Certificate
	allowed map[string]bool // by DNS name
	at      time.Time       // when lines was computed
	lines   []string        // the last result of excluded
}

// excluded describes the first few holders of a name that no issuer on the path could certify.
func (c *nameCheck) excluded(path []*x509.Certificate, now time.Time, names NamesInUse) []string {
	dns := slices.ContainsFunc(path, pki.ConstrainsDNS)
	subjects := slices.ContainsFunc(path, pki.ConstrainsSubjects)
	if !dns && !subjects {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !slices.EqualFunc(path, c.path, (*x509.Certificate).Equal) {
		c.path = path
		c.allowed = map[string]bool{}
		c.at = time.Time{}
	} else if now.Sub(c.at).Abs() < recheckNames {
		return slices.Clone(c.lines)
	}
	if _, err := pki.Verify(path, path[len(path)-1:], pki.Names{}, now); err != nil {
		return nil // that is not about names, and is reported when the issuer is opened
	}
	excludes := func(name string) bool {
		if _, known := c.allowed[name]; !known {
			_, err := pki.Verify(path, path[len(path)-1:], pki.Names{DNS: []string{name}}, now)
			c.allowed[name] = err == nil
		}
		return !c.allowed[name]
	}
	var lines []string
	names(func(holder string, dnsNames []string, commonName string) {
		if len(dnsNames) == 0 && hostname.LooksLikeHost(commonName) {
			dnsNames = []string{strings.ToLower(commonName)}
		}
		if i := slices.IndexFunc(dnsNames, excludes); i >= 0 {
			lines = append(lines, fmt.Sprintf("its constraints exclude %s, so %s cannot renew", dnsNames[i], holder))
		} else if subjects && commonName != "" {
			lines = append(lines, fmt.Sprintf("it allows no common name, so %s cannot renew", holder))
		}
	})
	slices.Sort(lines)
	if more := len(lines) - maxNamed; more > 0 {
		lines = append(lines[:maxNamed], fmt.Sprintf("its constraints exclude the names of %d more workloads", more))
	}
	c.at = now
	c.lines = lines
	return slices.Clone(lines)
}

// knownPath returns the path to an external root as far as it is known before a rotation. root may be nil.
func (pl *Planner) knownPath(root *x509.Certificate) []*x509.Certificate {
	if root == nil {
		return nil
	}
	if path := pl.config.Authority.Files.Path(root); path != nil {
		return path
	}
	return []*x509.Certificate{root}
}

// chainNotes says what may break under an external root, depending on programs whose settings no server knows.
func (pl *Planner) chainNotes(doc *document.Document, root *x509.Certificate, now time.Time) (notes []string) {
	add := func(format string, args ...any) { notes = append(notes, fmt.Sprintf(format, args...)) }
	path := pl.knownPath(root)
	currentLength := 0
	if root != nil && root.NotAfter.Sub(now) < shortRoot {
		add("the new root expires in %s; plan its replacement now", text.Duration(root.NotAfter.Sub(now)))
	}
	if issuer := pl.config.Authority.Signing.InUse(); issuer != nil {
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
	if root != nil && len(pl.GapBreaks(root)) == 0 {
		if gap := pl.gapUnderRoot(doc, root); gap != "" {
			add("no files are in use now; with any, %s", gap)
		}
	}
	return notes
}
