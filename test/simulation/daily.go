package simulation

import (
	"crypto/x509"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust"
)

// dailySteps chooses mints, reloads and moves of the store. It has a random stream of its own.
type dailySteps struct{ *rand.Rand }

func (d dailySteps) next(s *sim) []Step {
	if d.IntN(10) > 0 {
		return nil
	}
	at := pick(d.Rand, s.family()...).Name
	lifetime := pick(d.Rand, s.layout.TTL, s.layout.TTL*3/4).String()
	return []Step{pick(d.Rand, Step{"mint", at}, Step{"mint", at}, Step{"reload", at, lifetime}, Step{"move-store", at})}
}

// mint mints a certificate, and checks that no minted one outlasts its lifetime or stands for the admin.
func (s *sim) mint(c *site, _ []string) bool {
	dir := s.admin.Path(s.newName("minted"))
	if s.run(c, "svid", "mint", adminPath, "--write", dir).stored() {
		s.fail("effect: svid mint", "it has issued the admin's identity")
	}
	if !s.run(c, "svid", "mint", "/test", "--ttl", "2m", "--write", dir).stored() {
		return false
	}
	chain := s.mintedIn(dir)
	if lifetime := ca.LeafLifetime(chain[0].NotBefore, chain[0].NotAfter); lifetime > 2*time.Minute+time.Second {
		s.fail("effect: svid mint", "its certificate lasts %s", lifetime)
	}
	s.minted = append(s.minted, chain)
	return true
}

func (s *sim) mintedIn(dir string) []*x509.Certificate {
	chain, err := trust.ParseCertificates([]byte(s.read(filepath.Join(dir, "svid.pem"))))
	s.Check(err)
	return chain
}

// acceptsMinted only looks: it reports whether every workload accepts the last minted certificate.
func (s *sim) acceptsMinted([]string) bool {
	return len(s.minted) > 0 && !slices.ContainsFunc(s.workloads, func(w *workload) bool {
		return w.X509() == nil || w.X509().Accepts(s.minted[len(s.minted)-1]) != nil
	})
}

var configuredTTLs = regexp.MustCompile(`defaultTTL: \w+, maxTTL: (\w+)`)

// reload changes the default lifetime and the viewer, without a restart.
func (s *sim) reload(c *site, args []string) bool {
	if s.needsRestart(c) || s.isStranded(c) {
		return false
	}
	longest := s.duration(configuredTTLs.FindStringSubmatch(c.Config["profile"])[1])
	c.Config["profile"] = fmt.Sprintf("{defaultTTL: %s, maxTTL: %s}", min(s.duration(args[0]), longest), longest)
	c.Config["viewers"] = fmt.Sprintf("['spiffe://%s/%s']", c.Domain, s.newName("viewer"))
	s.reloadServers(c)
	return true
}

// needsRestart reports whether a site has a running server whose config is out of date.
func (s *sim) needsRestart(c *site) bool {
	return slices.ContainsFunc(c.Replicas, func(r *world.Replica) bool {
		return r.Running() && s.read(r.WriteConfig()) != c.configs[r.Name]
	})
}

// reloadServers reloads a site's running servers, which must apply their whole config.
func (s *sim) reloadServers(c *site) {
	for _, r := range c.Replicas {
		running, started := s.servers.Load(r)
		if !started || !r.Running() {
			continue
		}
		c.configs[r.Name] = s.read(r.WriteConfig())
		var err error
		s.await(func() { r.Do(func() { err = running.(*server.Server).Reloader.Reload() }) })
		if err != nil {
			s.fail("effect: reload", "%s: %v", r.Name, err)
		}
	}
	if s.finds(c, []string{"config.unapplied"}) {
		s.fail("effect: reload", "%s still differs from its config", c.Name)
	}
}

// moveStore moves the state of a single server to another SQLite file.
func (s *sim) moveStore(c *site, _ []string) bool {
	r := c.Replicas[0]
	if _, err := os.Stat(r.Path("store", "state.db")); err != nil || !r.Running() {
		return false
	}
	s.stopServers(c)
	old := s.newName("old-store")
	s.Check(os.Rename(r.Path("store"), r.Path(old)))
	config := r.Write("old.yaml", strings.Replace(s.read(r.WriteConfig()), "sqlite: store/", "sqlite: "+old+"/", 1))
	s.must(s.local(r, "state", "move", "--from", config))
	s.Check(os.RemoveAll(r.Path(old)))
	s.roll(c)
	return true
}
