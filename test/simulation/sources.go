package simulation

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/big"
	"time"

	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// newSource creates a source of a root for a trust domain.
func (s *sim) newSource(c *site, kind, domain string) (source *world.Source) {
	name := s.newName(kind)
	if kind == "parent-chancery" {
		above := s.NewCA(name, domain, 0)
		above.Config["issuers"] = fmt.Sprintf(
			"[{identity: 'spiffe://%s/ns/chancery/sa/server', maxLifetime: 168h}]", domain)
		s.must(s.local(above.Replicas[0], "authority", "init"))
		s.await(func() { s.Check(above.Replicas[0].Start()) })
		source = above.AsSource()
	} else if kind == "key-store" {
		if c.keyStore == nil {
			c.keyStore = s.NewSource(kind, name)
		}
		source = c.keyStore
		c.OldKeys = c.keyStore
	} else {
		source = s.NewSource(kind, name)
	}
	if s.layout.Clusters == 0 && s.layout.IssuerLifetime < time.Hour {
		source.Lifetime = s.layout.IssuerLifetime
	} else if source.Parented() && s.layout.IssuerLifetime < time.Hour {
		source.Lifetime = 2 * s.layout.IssuerLifetime // so that the clusters see their intermediate renewed
	}
	if s.layout.Clusters > 0 && kind == "offline" {
		source.MinPathLen = 1 // the first request precedes the clusters, and asks for 0
	}
	if source.Root != nil {
		c.sources[idOf(source.Root.Cert)] = source
		s.external = append(s.external, source.Root)
	}
	return source
}

// prepareRoot adds a source to a site's config, and returns the value of --new-root. byFiles is set if new plugged-in
// files have replaced the old ones, which starts a rotation. While a rotation runs, the config stays as it is.
func (s *sim) prepareRoot(c *site, kind, domain string) (newRoot string, byFiles bool) {
	if (c.rotation.Rotation != nil && !s.layout.Sibling) || c.parent != nil {
		return "generate", false
	}
	s.fixSources(c)
	old := c.Source
	if generated := old.Root == nil; generated && kind == old.Kind {
		return "generate", false
	}
	source := s.newSource(c, kind, domain)
	s.useSources(c, source, old)
	if source.Root == nil {
		return "generate", false
	}
	return source.RootFile(), source.Plugged() && old.Plugged()
}

// rootIDs are a site's roots, from `authority show`.
type rootIDs struct {
	all    []string
	sound  []string // the roots and the issuers that are not tainted
	active string
	wanted string // where a root rotation leads, or else the active one
	left   string // the other root of that rotation
}

// roots works also while no server runs.
func (s *sim) roots(c *site) (ids rootIDs, ok bool) {
	var shown struct {
		Domains []struct {
			Authorities []struct {
				ID, Kind, State string
				Tainted         *time.Time
			}
		}
	}
	r := s.inTurn(c)[0]
	if !s.exec(r.Host, "authority", "show", "-o", "json", "-c", r.WriteConfig()).decode(&shown) {
		return ids, false
	}
	prepared := ""
	for _, d := range shown.Domains {
		for _, a := range d.Authorities {
			if a.Tainted == nil {
				ids.sound = append(ids.sound, a.ID)
			}
			if a.Kind != "root" {
				continue
			}
			ids.all = append(ids.all, a.ID)
			switch a.State {
			case "active":
				ids.active = a.ID
			case "prepared":
				prepared = a.ID
			default:
				ids.left = a.ID
			}
		}
	}
	ids.wanted = ids.active
	if prepared != "" {
		ids.wanted = prepared
		ids.left = ids.active
	}
	return ids, ids.active != ""
}

// learnRoots records where the roots that a site has generated keep their keys.
func (s *sim) learnRoots(c *site) (rootIDs, bool) {
	ids, ok := s.roots(c)
	for _, id := range ids.all {
		switch {
		case c.sources[id] != nil:
		case c.Source.Root == nil:
			c.sources[id] = c.Source
		default:
			c.sources[id] = s.NewSource("sealed", s.newName("sealed"))
		}
	}
	return ids, ok
}

// fixSources makes a site's config name the sources of its roots, and no others.
func (s *sim) fixSources(c *site) bool {
	if c.parent != nil {
		return false
	}
	if s.refresh(c) && c.rotation.Rotation != nil && c.rotation.Rotation.Phase == "prepare" {
		return false // the new root may not exist yet
	}
	ids, ok := s.learnRoots(c)
	if ok {
		s.useSources(c, c.sources[ids.wanted], c.sources[ids.left])
	}
	return ok
}

// dropOldKeys removes previous.keys from a site's config.
func (s *sim) dropOldKeys(c *site, _ []string) bool {
	c.OldKeys = nil
	s.fixSources(c)
	return true
}

// importIssuer has an offline root sign a new issuer.
func (s *sim) importIssuer(source *world.Source, run func(...string) reply) reply {
	r := run("authority", "csr")
	request, _ := pem.Decode([]byte(r.out))
	if r.code != exitOK || request == nil {
		return r
	}
	chain, err := source.Sign(context.Background(), request.Bytes)
	s.Check(err)
	file := s.admin.Write(s.newName("issuer")+".pem", pkitest.PEM(&pkitest.CA{Cert: chain[0]}))
	return run("authority", "import", file)
}

// newIssuer replaces an issuer that the server does not sign itself: by an import, or by new plugged-in files. For
// those, it takes an optional lifetime.
func (s *sim) newIssuer(c *site, args []string) bool {
	source := c.Source
	if ids, ok := s.roots(c); ok && source.Parented() && c.sources[ids.wanted] != nil { // as after an undo
		source = c.sources[ids.wanted]
	}
	switch source.Kind {
	case "offline":
		return s.importIssuer(source, func(args ...string) reply { return s.run(c, args...) }).stored()
	case "files":
		source.Signer = pkitest.New(s.T, s.newName("middle"), source.Root, func(spec *pkitest.Spec) {
			if len(args) > 0 {
				spec.NotAfter = time.Now().Add(s.duration(args[0]))
			}
		})
		source.Supply(nil, c.Replicas...)
		s.wait(10 * time.Second) // the servers read their files every 5 s
		return true
	}
	return false
}

// supplyMeshCRL gives plugged-in files a ca-crl.pem in which the root revokes another CA. It takes the CRL's lifetime.
func (s *sim) supplyMeshCRL(c *site, args []string) bool {
	if !c.Source.Plugged() {
		return false
	}
	var text []byte
	if args[0] != "empty" {
		now := time.Now()
		der, err := x509.CreateRevocationList(rand.Reader, &x509.RevocationList{
			Number: big.NewInt(now.UnixNano()), ThisUpdate: now.Add(-time.Hour),
			NextUpdate:                now.Add(s.duration(args[0])),
			RevokedCertificateEntries: []x509.RevocationListEntry{{SerialNumber: big.NewInt(7), RevocationTime: now}},
		}, c.Source.Root.Cert, c.Source.Root.Key)
		s.Check(err)
		text = pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: der})
	}
	for _, r := range c.Replicas {
		r.Write("ca/ca-crl.pem", string(text))
	}
	return true
}
