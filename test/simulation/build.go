package simulation

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

var (
	// domains are the trust domains among which main migrates.
	domains = []string{"a.example", "b.example", "c.example"}

	clusterNames = []string{"east", "west"}
)

const (
	peerDomain   = "peer.example"
	endpointPort = "8444" // of main's bundle endpoint
	refreshHint  = time.Minute
)

// build creates the world of the layout, and waits until its workloads accept each other.
func (s *sim) build() {
	s.admin = s.NewHost(new(world.Site), "admin")
	main := s.newSite("main", domains[0], s.layout.Replicas)
	main.Source = s.newSource(main, s.layout.Source, main.Domain)
	if s.layout.Peer {
		main.Config["bundleEndpoint"] = fmt.Sprintf("{listen: ':%s', profile: https_spiffe, refreshHint: %s}",
			endpointPort, refreshHint)
	}
	if !s.layout.Undeclared {
		main.Config["siblings"] = "[]"
	}
	if s.layout.Sibling {
		sibling := s.newSite("sibling", main.Domain, 0)
		sibling.Source = s.sourceUnder(sibling, main.Source.Root)
		list := fmt.Sprintf("[{name: main, server: %q}, {name: sibling, server: %q}]",
			main.Balanced(""), sibling.Balanced(""))
		main.Config["siblings"] = list
		sibling.Config["siblings"] = list
	}
	for _, c := range s.sites {
		s.install(c)
	}
	s.addPod(main, "shop/web")
	s.addMachine(main, "/ns/canary/sa/db")
	if sibling := s.site("sibling"); sibling != nil {
		s.addPod(sibling, "shop/web")
	}
	for i, name := range clusterNames[:s.layout.Clusters] {
		if s.addCluster(name, 2*i) == nil {
			s.must(reply{code: exitFailed})
		}
	}
	if s.layout.Peer {
		s.addPeer(main)
	}
	s.Within(2*time.Minute, func() error {
		for v := range s.violations() {
			if s.knownFault(v, "") == nil {
				return fmt.Errorf("%s\n%s", v, s.trace.String())
			}
		}
		return nil
	})
	for _, c := range s.family() {
		s.refresh(c)
		s.backUp(c)
	}
	clear(s.impaired)
	time.Sleep(time.Second / 7) // so that the checks never run at the same instant as a program's timer
	s.tick = time.NewTicker(time.Second)
	s.T.Cleanup(s.tick.Stop)
}

// newSite adds a site, whose servers do not run yet.
func (s *sim) newSite(name, domain string, replicas int) *site {
	c := &site{CA: s.newCA(name, domain, replicas), sources: map[string]*world.Source{}, configs: map[string]string{}}
	s.sites = append(s.sites, c)
	if s.layout.Secrets && name != "peer" {
		c.addSecrets()
	}
	if s.layout.Restarts && name != "peer" {
		c.addPods()
	}
	return c
}

func (s *sim) newCA(name, domain string, replicas int) *world.CA {
	c := s.NewCA(name, domain, replicas)
	c.Config["issuanceLog"] = "log"
	c.Config["profile"] = fmt.Sprintf("{defaultTTL: %s, maxTTL: %[1]s}", s.layout.TTL)
	c.Config["jwt"] = fmt.Sprintf("{ttl: %s, keyType: %q}", s.layout.TTL, keyChoices[s.layout.Keys].jwt)
	c.KeyTypes = keyChoices[s.layout.Keys].keys
	c.Config["machines"] = fmt.Sprintf("{servers: [%q]}", c.Server())
	listAdmins(c)
	c.Source = s.NewSource("sealed", s.newName("sealed"))
	if c.Database != nil {
		c.Database.Clock = s.NewHost(c.Site, name+"-store").Clock
	}
	return c
}

// install creates a site's CA from its source, and starts its servers.
func (s *sim) install(c *site, initFlags ...string) {
	c.Source.Supply(nil, c.Replicas...)
	if c.Source.Root != nil && !c.Source.Plugged() {
		initFlags = []string{"--root", c.Source.RootFile()}
	}
	first := c.Replicas[0]
	s.must(s.local(first, append([]string{"authority", "init"}, initFlags...)...))
	if c.Source.Kind == "offline" {
		s.must(s.importIssuer(c.Source, func(args ...string) reply { return s.local(first, args...) }))
	}
	s.roll(c)
	s.learnRoots(c)
}

// invitation is the output of `downstream add -o json`.
type invitation struct{ TrustDomain, BundleKey, Root, JoinToken string }

func (s *sim) invite(name string, flags ...string) (added invitation, ok bool) {
	r := s.run(s.site("main"), slices.Concat(s.addCommand(name), []string{"-o", "json"}, flags)...)
	return added, r.code == exitOK && r.decode(&added)
}

func (s *sim) addCommand(name string) []string {
	return []string{
		"downstream", "add", name, "--server", s.site("main").Server(),
		"--issuer-lifetime", s.layout.IssuerLifetime.String(),
	}
}

// addCluster adds a cluster at main and installs it, with a pod. It returns nil if main refuses.
func (s *sim) addCluster(name string, replicas int, flags ...string) *site {
	main := s.site("main")
	added, ok := s.invite(name, flags...)
	if !ok {
		return nil
	}
	if old := s.site(name); old != nil {
		s.decommission(old)
	}
	c := s.newSite(name, added.TrustDomain, replicas)
	c.parent = main
	c.added = time.Now()
	c.Config["parent"] = fmt.Sprintf("{chancery: {server: %q, cluster: %s, bundleKey: %q, joinTokenFile: %q}}",
		main.Server(), name, added.BundleKey, c.Write("join-token", added.JoinToken))
	s.install(c, "--root", c.Write("root.pem", added.Root))
	s.addPod(c, "shop/web")
	if name == clusterNames[0] {
		s.addMachine(c, "/ns/canary/sa/db")
	}
	return c
}

// addPeer adds a CA that fetches main's bundle, and whose bundle main imports.
func (s *sim) addPeer(main *site) {
	peer := s.newSite("peer", peerDomain, 0)
	s.federate(peer, main.Domain)
	s.install(peer)
	s.addPod(peer, "partner/api")
	s.must(s.importPeer(main))
}

// federate adds one of main's trust domains to the peer's config, and reports whether it is new.
func (s *sim) federate(peer *site, domain string) bool {
	main := s.site("main")
	entries := strings.Trim(peer.Config["federation"], "[]")
	if strings.Contains(entries, domain) {
		return false
	}
	pin := strings.TrimSpace(s.read(main.RootsFile() + ".pin"))
	peer.Config["federation"] = fmt.Sprintf("[%s{trustDomain: %s, url: 'https://%s/%[2]s', profile: https_spiffe, "+
		"endpointID: 'spiffe://%[2]s/chancery/server', bundleKey: %[4]q}, ]",
		entries, domain, main.Balanced(endpointPort), pin)
	return true
}

// sourceUnder returns plugged-in files with a new issuer under a root.
func (s *sim) sourceUnder(c *site, root *pkitest.CA) *world.Source {
	source := s.NewSource("files", s.newName("files"))
	source.Root = root
	source.Signer = pkitest.New(s.T, source.Name, root)
	c.sources[idOf(root.Cert)] = source
	return source
}
