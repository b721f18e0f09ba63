package server

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// These tests cover what the clusters of a fleet have in common: federated bundles, and the IDs of machines.

// admit adds a cluster with a join token, and runs it.
func (s *simulatedCA) admit(name string, config ...string) *simulatedCA {
	s.T.Helper()
	d := s.install(name, 1, s.add(name, false))
	d.configure(config...)
	d.run()
	d.Within(time.Minute, d.isCurrent)
	return d
}

// importPeer imports a bundle with one new root, and returns that root's ID.
func (s *simulatedCA) importPeer(domain string, sequence uint64) string {
	s.T.Helper()
	root := pkitest.New(s.T, domain, nil).Cert
	b := &spiffebundle.Bundle{Domain: must(trust.ParseDomain(domain)), Sequence: sequence, HasSequence: true}
	b.Roots = append(b.Roots, root)
	_, err := s.servers[0].federation.ImportTrust(s.asAdmin(),
		&chanceryv1.ImportTrustRequest{TrustDomain: domain, Bundle: must(b.Marshal()), Older: true})
	s.Check(err)
	return pki.ID(root)
}

func (s *simulatedCA) forgetPeer(domain string) error {
	_, err := s.servers[0].federation.ImportTrust(s.asAdmin(),
		&chanceryv1.ImportTrustRequest{TrustDomain: domain, Forget: true})
	return err
}

// trustsPeer holds if the workload has exactly one root of a federated trust domain, or none for "".
func (s *simulatedCA) trustsPeer(domain, root string) func() error {
	return func() error {
		var have []string
		for name, roots := range s.svid().Roots {
			for _, c := range roots {
				if strings.HasSuffix(name, domain) {
					have = append(have, pki.ID(c))
				}
			}
		}
		if strings.Join(have, " ") != root {
			return fmt.Errorf("%s has the roots %q of %s, not %q", s.Name, have, domain, root)
		}
		return nil
	}
}

// lacksFinding holds if no replica has a finding with this code.
func (s *simulatedCA) lacksFinding(id string) func() error {
	return func() error {
		if s.reports(id)() == nil {
			return fmt.Errorf("%s reports %q", s.Name, s.allFindings())
		}
		return nil
	}
}

func (s *simulatedCA) inheritFederation(on bool) {
	s.T.Helper()
	_, err := s.servers[0].downstream.Commands.SetDefaults(s.T.Context(), "test",
		&adminv1.SetFleetDefaultsRequest{InheritFederation: &on})
	s.Check(err)
}

func TestClustersOfANewFleetInheritFederatedBundles(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		const peer = "partner.example"
		parent := startParent(w, 1)
		root := parent.importPeer(peer, 5)
		east := parent.admit("east")
		east.Within(5*time.Second, east.trustsPeer(peer, root))
		checkRefusal(t, east.forgetPeer(peer), "comes from the parent")

		t.Log("the cluster mirrors the parent, also to a lower sequence number and after an outage")
		east.Uplink.Set(world.Hanging)
		next := parent.importPeer(peer, 2)
		east.Throughout(time.Now().Add(10*time.Second), east.trustsPeer(peer, root))
		east.Uplink.Set(world.Working)
		east.Within(time.Minute, east.trustsPeer(peer, next))

		t.Log("a bundle of its own comes first, and is reported while it differs")
		own := east.importPeer(peer, 3)
		next = parent.importPeer(peer, 9)
		east.Within(5*time.Second, east.reports("federation.uninherited", peer), east.trustsPeer(peer, own))
		east.Throughout(time.Now().Add(10*time.Second), east.trustsPeer(peer, own))
		east.Check(east.forgetPeer(peer))
		east.Within(5*time.Second, east.trustsPeer(peer, next), east.lacksFinding("federation."))

		parent.inheritFederation(false)
		east.Within(5*time.Second, east.trustsPeer(peer, ""))
		parent.inheritFederation(true)
		east.Within(5*time.Second, east.trustsPeer(peer, next))
		parent.Check(parent.forgetPeer(peer))
		east.Within(5*time.Second, east.trustsPeer(peer, ""))
	})
}

func TestAFleetWithoutStoredChoicesInheritsOnlyWhenAskedAndNeverAnAlias(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent := startParent(w, 1)
		east := parent.admit("east", "trustDomainAliases: [old.example]")
		parent.Check(parent.servers[0].state.authority.Change(t.Context(), func(d *document.Document) error {
			d.Of(parent.servers[0].state.settings.Storage.domain).Fleet = document.Fleet{}
			return nil
		}))
		parent.add("west", false)
		root := parent.importPeer("partner.example", 1)
		parent.importPeer("old.example", 1)
		east.Throughout(time.Now().Add(time.Minute), east.trustsPeer("partner.example", ""))

		parent.inheritFederation(true)
		east.Within(5*time.Second, east.trustsPeer("partner.example", root),
			east.reports("federation.uninherited", "old.example", "trustDomainAliases"))
		if east.document().Federated["old.example"] != nil {
			t.Error("an alias has become a federated trust domain")
		}
	})
}

func TestACompromiseRotationNamesThePeersOfClusters(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent := startParent(w, 2)
		east := parent.admit("east")
		west := parent.admit("west")
		notes := func(parts ...string) func() error {
			return func() error { // whichever replica has the streams
				return errors.Join(someLine(parent.servers[0].otherCANotes(true), parts...),
					someLine(parent.servers[1].otherCANotes(true), parts...))
			}
		}
		parent.inheritFederation(true)
		parent.importPeer("all.example", 1)
		east.importPeer("both.example", 1)
		west.importPeer("both.example", 1)
		west.importPeer("one.example", 1)
		named := notes("bundle: both.example (of east, west), one.example (of west).")
		parent.Within(5*time.Second, named, notes("need an import: all.example."))
		must(parent.servers[0].downstream.Commands.Forget(t.Context(), "test", "west"))
		parent.Check(named())
		if notes("are unknown")() == nil {
			t.Error("the peers of a cluster that has reported are called unknown")
		}
	})
}

// putMachine stores a machine with the path of an ID, or deletes it for "".
func (s *simulatedCA) putMachine(name, path string) {
	s.T.Helper()
	s.Check(s.servers[0].state.rows.Change(s.T.Context(), func(tx *rows.Tx) error {
		tx.Share = 100
		if path == "" {
			rows.Machines.Delete(tx, name)
		} else {
			rows.Machines.Put(tx, name, &document.Machine{UID: s.Name + name, Path: path, Enrolled: time.Now()})
		}
		return nil
	}))
}

func TestTheParentNoticesOneIDForMachinesInTwoClusters(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent := startParent(w, 2)
		east := parent.admit("east")
		west := parent.admit("west")
		for _, c := range []*simulatedCA{east, west} {
			c.putMachine("vm1", "/machine/vm1")
			c.putMachine("own", "/machine/"+c.Name)
			c.putMachine("web", "/ns/shop/sa/web") // these are meant to be shared
			c.putMachine("db1", "/db")
			c.putMachine("db2", "/db")
		}
		parent.putMachine("vm", "/machine/west")
		parent.Within(20*time.Second, func() error {
			const want = "clusters: /machine/vm1 (east, west), /machine/west (west, the parent)"
			return errors.Join(someLine(parent.findings(0, "downstream.machine-id"), want),
				someLine(parent.findings(1, "downstream.machine-id"), want))
		})
		east.putMachine("vm1", "")
		parent.putMachine("vm", "")
		parent.Within(20*time.Second, parent.lacksFinding("downstream.machine-id"))
	})
}
