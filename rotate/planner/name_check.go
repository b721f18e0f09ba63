package planner

import (
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/chancery-project/chancery/trust/hostname"
	"github.com/chancery-project/chancery/trust/pki"
)

// recheckNames is how long the names in use are taken to stay the same. Gates are evaluated every second.
const recheckNames = 5 * time.Second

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
