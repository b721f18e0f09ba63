package simulation

import (
	"crypto/x509"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/test/simulation/world"
)

// This file has the steps about certificates in Secrets. secret_checks.go has their checks.

// secretNames are the Certificates of each site, as NAMESPACE/NAME.
var secretNames = []string{"shop/hook", "shop/db", "canary/gate"}

// secretSteps chooses those steps, in a third of the seeds. It has a random stream of its own.
type secretSteps struct{ *rand.Rand }

// hasSecrets leaves out the default seeds, because Secrets make rotations, and so runs, longer.
func hasSecrets(seed uint64) bool { return seed > 8 && seed%3 == 0 }

func (x secretSteps) next(s *sim) (steps []Step) {
	if !s.layout.Secrets || x.IntN(2) == 0 {
		return nil
	}
	at := pick(x.Rand, s.family()...).Name
	one := at + " " + pick(x.Rand, secretNames...)
	lasting := " " + pick(x.Rand, "20s", "2m", "5m")
	options := []string{
		"secret " + one + " renew", "secret " + one + " forget", "secret " + one + " recreate",
		"hinder-secret " + one + " " + pick(x.Rand, "stall", "refuse", "disable") + lasting,
		"fail-cert-manager " + at + " " + pick(x.Rand, "down", "unreachable") + lasting,
		"revoke-secret " + one, "revoke-secret " + one + " identity", "restore-secret " + one,
		"await main " + pick(x.Rand, "reissue", "retire", "idle") + " 3m",
	}
	if x.IntN(4) == 0 {
		options = append(options, "skip-secret "+one, "switch-secrets "+at)
	}
	return []Step{strings.Fields(pick(x.Rand, options...))}
}

func secretOperations() []operation {
	return []operation{
		{"secret", "<ca> <certificate> <renew|forget|recreate>", "", at((*sim).changeSecret)},
		{"hinder-secret", "<ca> <certificate> <stall|refuse|disable> <duration>", "", at((*sim).hinderSecret)},
		{"fail-cert-manager", "<ca> <down|unreachable> <duration>", "", at((*sim).failCertManager)},
		{"revoke-secret", "<ca> <certificate> [identity]", "", at((*sim).revokeSecret)},
		{"restore-secret", "<ca> <certificate>", "", at((*sim).restoreSecret)},
		{"skip-secret", "<ca> <certificate|namespace>", "", at((*sim).skipSecret)},
		{"switch-secrets", "<ca>", "", at((*sim).switchSecrets)},
		{"secrets-current", "<ca>", "", at((*sim).secretsCurrent)},
		{"secret-under", "<ca> <certificate> <old|new>", "", at((*sim).secretUnder)},
		{"secret-lasts", "<ca> <certificate> <duration>", "", at((*sim).secretLasts)},
		{"secret-triggers", "<ca> <certificate> <least> <most>", "", at((*sim).secretTriggers)},
	}
}

// addSecrets gives a site a cert-manager with its Certificates. The servers use it from their next start on.
func (c *site) addSecrets() {
	c.certManager = new(world.CertManager)
	c.UseCertManager(c.certManager)
	for _, key := range secretNames {
		namespace, name, _ := strings.Cut(key, "/")
		c.certManager.Create(namespace, name)
	}
}

// certificates returns copies of a site's Certificates.
func (c *site) certificates() (all []world.Certificate) {
	if c.certManager != nil {
		c.certManager.View(func(have []*world.Certificate) {
			for _, x := range have {
				all = append(all, *x)
			}
		})
	}
	return all
}

// certificate returns a copy of a Certificate that has a Secret, or nil.
func (c *site) certificate(key string) *world.Certificate {
	for _, x := range c.certificates() {
		if x.Key() == key && x.Stored != nil {
			return &x
		}
	}
	return nil
}

// editCertificate changes a Certificate, and reports whether the model has it.
func editCertificate(m *world.CertManager, key string, f func(*world.Certificate)) (found bool) {
	if m == nil {
		return false
	}
	m.Edit(func(all []*world.Certificate) {
		for _, x := range all {
			if x.Key() == key {
				f(x)
				found = true
			}
		}
	})
	return found
}

// changeSecret has a tenant renew a Certificate, delete its request, or delete and create it.
func (s *sim) changeSecret(c *site, args []string) bool {
	found := editCertificate(c.certManager, args[0], func(x *world.Certificate) {
		x.Issuing = x.Issuing || args[1] == "renew"
		x.Forgotten = x.Forgotten || args[1] == "forget"
	})
	if found && args[1] == "recreate" {
		c.certManager.Delete(func(x *world.Certificate) bool { return x.Key() == args[0] })
		namespace, name, _ := strings.Cut(args[0], "/")
		c.certManager.Create(namespace, name)
	}
	return found
}

// hinderSecret keeps a Certificate from being renewed for a time. That excuses no failure of another.
func (s *sim) hinderSecret(c *site, args []string) bool {
	m := c.certManager
	set := func(on bool) bool {
		return editCertificate(m, args[0], func(x *world.Certificate) {
			*map[string]*bool{"stall": &x.Stalled, "refuse": &x.Refused, "disable": &x.RenewalDisabled}[args[1]] = on
		})
	}
	name := args[1] + " " + args[0] + " at " + c.Name
	return !s.suffers(name) && set(true) && s.begin(&fault{name: name, site: c, end: func() { set(false) }}, args[2])
}

func (s *sim) failCertManager(c *site, args []string) bool {
	if c.certManager == nil {
		return false
	}
	sw := map[string]*world.Switch{"down": &c.certManager.Down, "unreachable": &c.certManager.Unreachable}[args[0]]
	if sw.Get() != world.Working {
		return false
	}
	sw.Set(world.Refusing)
	end := func() { sw.Set(world.Working) }
	return s.begin(&fault{name: "cert-manager " + args[0] + " at " + c.Name, site: c, end: end}, args[1])
}

// secretsOf returns the withdrawals of the valid certificates in the Secrets that a revocation at a site selects.
func (s *sim) secretsOf(c *site, selects func(*x509.Certificate) bool) (all []withdrawal) {
	for _, w := range s.workloads {
		if w.isMachine() || w.site.gone || !w.site.follows(c) { // each site has one pod
			continue
		}
		for _, x := range w.site.certificates() {
			if x.Stored != nil && world.Valid(x.Stored.Chain[0]) && selects(x.Stored.Chain[0]) {
				all = append(all, withdrawal{
					what: "certificate", id: serialOf(x.Stored.Chain[0]), chain: x.Stored.Chain, holder: w, site: c,
					inSecret: true,
				})
			}
		}
	}
	return all
}

// withdrawSecrets records the result of secretsOf, if a command has revoked it.
func (s *sim) withdrawSecrets(all []withdrawal, r reply) bool {
	for _, b := range all {
		b.confirmed = r.code == exitOK
		if r.stored() {
			s.recordWithdrawal(b)
		}
	}
	return r.stored()
}

// revokeSecret revokes a Secret's certificate by its serial, or by its identity.
func (s *sim) revokeSecret(c *site, args []string) bool {
	x := c.certificate(args[0])
	if x == nil {
		return false
	}
	leaf := x.Stored.Chain[0]
	what := serialOf(leaf)
	selects := leaf.Equal
	if slices.Contains(args[1:], "identity") {
		what = leaf.URIs[0].String()
		selects = func(other *x509.Certificate) bool { return other.URIs[0].Path == leaf.URIs[0].Path }
		s.blockedSecrets = true
	}
	selected := s.secretsOf(c, selects)
	r, _ := s.revoke(c, s.listed(c, true, strings.TrimPrefix(what, "spiffe://"+leaf.URIs[0].Host), "revoke", "list"),
		func(*workload) bool { return false }, "revoke", what)
	return s.withdrawSecrets(selected, r)
}

// revokedSecrets returns the identities of Secrets that a site lists as revoked.
func (s *sim) revokedSecrets(c *site) []string {
	var list revocationList
	if s.blockedSecrets {
		s.query(c, &list, "revoke", "list")
	}
	return slices.DeleteFunc(list.blocked(), func(id string) bool { return !strings.Contains(id, "/chancery/") })
}

// secretPath returns the path of the identity of a Certificate, given as NAMESPACE/NAME.
func secretPath(key string) string {
	namespace, name, _ := strings.Cut(key, "/")
	return ca.SecretPath(namespace, name)
}

func (s *sim) restoreSecret(c *site, args []string) bool {
	for _, id := range s.revokedSecrets(c) {
		if strings.HasSuffix(id, secretPath(args[0])) {
			return s.run(c, "restore", id).stored()
		}
	}
	return false
}

func (s *sim) skipSecret(c *site, args []string) bool {
	r := s.control(c, func(before, now rotation) bool {
		skip := override{"skip certificate " + args[0], "a test"}
		return slices.Contains(now.Overrides, skip) && !slices.Contains(before.Overrides, skip)
	}, "skip", "--certificate", args[0], "--because", "a test")
	s.toldOfSkipping(skippedSecret, c, r)
	return r.stored()
}

// switchSecrets deletes a site's Certificates and turns the feature off, or turns it on and creates them.
func (s *sim) switchSecrets(c *site, _ []string) bool {
	if s.layout.Restarts { // the pods cannot do without their Secrets
		return false
	}
	s.layout.Secrets = true
	if s.disturbed(c) { // a replica that does not restart would keep the other setting
		return false
	}
	if c.certManager == nil {
		c.addSecrets()
	} else {
		c.certManager.Delete(func(*world.Certificate) bool { return true })
		c.certManager = nil
		c.UseCertManager(nil)
	}
	s.roll(c)
	return true
}

// secretsCurrent only looks: it reports whether each Secret of a site has a valid certificate, and exactly its roots.
func (s *sim) secretsCurrent(c *site, _ []string) bool { return s.outdatedSecrets(c) == nil }

// secretUnder only looks: it reports whether a Secret's certificate is under the old or the new root of the site's last
// rotation.
func (s *sim) secretUnder(c *site, args []string) bool {
	x := c.certificate(args[0])
	if x == nil || !s.refresh(c) || len(c.rotation.all()) == 0 {
		return false
	}
	r := c.rotation.all()[0]
	want := map[string]string{"old": r.FromRoot, "new": r.ToRoot}[args[1]]
	only := &world.Secret{Roots: slices.DeleteFunc(slices.Clone(x.Stored.Roots), func(root *x509.Certificate) bool {
		return idOf(root) != want
	})}
	return only.Trusts(x.Stored.Chain) == nil
}

// secretLasts only looks: it reports whether a Secret's certificate has a lifetime, apart from its backdate.
func (s *sim) secretLasts(c *site, args []string) bool {
	x := c.certificate(args[0])
	if x == nil {
		return false
	}
	leaf := x.Stored.Chain[0]
	return (leaf.NotAfter.Sub(leaf.NotBefore) - s.duration(args[1])).Abs() <= time.Minute+time.Second
}

// secretTriggers only looks: it reports whether the number of renewals that the servers have triggered is in a range.
func (s *sim) secretTriggers(c *site, args []string) bool {
	least, _ := strconv.Atoi(args[1])
	most, _ := strconv.Atoi(args[2])
	x := c.certificate(args[0])
	if x != nil {
		s.say("  %s was triggered %d times", args[0], x.Triggers)
	}
	return x != nil && x.Triggers >= least && x.Triggers <= most
}
