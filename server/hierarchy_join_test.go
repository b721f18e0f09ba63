package server

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/fleet"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/server/sources"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust"
)

// These tests add clusters with join tokens, to a parent whose config lists none.

const joinTokenTTL = 2 * time.Minute

func (s *simulatedCA) tryAdd(name string, replace bool) (*adminv1.AddDownstreamResponse, error) {
	return s.servers[0].downstream.Commands.Add(s.T.Context(), "test", &adminv1.AddDownstreamRequest{
		Name: name, Replace: replace, TokenLifetime: durationpb.New(joinTokenTTL), IssuerLifetime: durationpb.New(day),
	})
}

func (s *simulatedCA) add(name string, replace bool) *adminv1.AddDownstreamResponse {
	s.T.Helper()
	resp, err := s.tryAdd(name, replace)
	s.Check(err)
	return resp
}

// install creates a CA with the response of the command alone. It does not run yet.
func (s *simulatedCA) install(name string, replicas int, added *adminv1.AddDownstreamResponse) *simulatedCA {
	d := newCluster(s.World, name, replicas)
	d.followAdded(s, added)
	d.create(must(x509.ParseCertificate(added.GetRoot())))
	return d
}

func (s *simulatedCA) followAdded(parent *simulatedCA, added *adminv1.AddDownstreamResponse) {
	s.followWith(parent, added.GetPin(), "joinTokenFile", s.joinTokenFile())
	s.putJoinToken(added.GetJoinToken())
}

func (s *simulatedCA) joinTokenFile() string { return s.Path("join-token") }

func (s *simulatedCA) putJoinToken(token string) { s.Write("join-token", token+"\n") }

// refused returns a condition: a cluster has no issuer, and its server names the reason.
func (s *simulatedCA) refused(reason string) func() error {
	return func() error {
		if err := s.servers[0].readiness.ready(); err == nil || !strings.Contains(err.Error(), reason) {
			return fmt.Errorf("%s is not refused with %s: %v", s.Name, reason, err)
		}
		return nil
	}
}

// signedTokens returns the source of a cluster's tokens for a parent.
func (s *simulatedCA) signedTokens(name, pin string) func(context.Context) (string, error) {
	joined := func() bool { return s.state().Parent != nil }
	return fleet.SignedTokens(name, s.joinTokenFile(), func() string { return pin }, joined, func() (*trust.BundleSigner, error) {
		return document.OpenBundleKey(s.state().BundleKey, s.domain(), s.sealer)
	})
}

func TestAnAddedClusterJoinsAndFollowsARotation(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent := startParent(w, 1)
		added := parent.add("east", false)
		parent.Check(parent.reports("east", "has not joined yet")())
		east := parent.install("east", 2, added)
		east.run()
		east.Within(time.Minute, east.isCurrent)
		if left := time.Until(east.issuerExpiry()); left > day {
			t.Errorf("the issuer lasts %s, but the admin allowed a day", left)
		}

		// Neither a restart nor a rotation needs the join token, which expires meanwhile.
		east.Check(os.Remove(east.joinTokenFile()))
		time.Sleep(joinTokenTTL)
		east.roll()
		old := parent.activeRoot()
		stop := parent.Always(allAccept(parent, east))
		parent.rotate(urgently)
		parent.Within(2*hierarchyTTL, distrust(old, parent, east), settled(parent, east))
		stop()
		checkNoOverrides(t, parent, east)

		secret := []byte(added.GetJoinToken())
		audit := must(os.ReadFile(parent.settings(0).AuditLog))
		if bytes.Contains(audit, secret) || bytes.Contains(must(json.Marshal(parent.document())), secret) {
			t.Error("the parent has stored the join token")
		}
		for _, event := range []string{"downstream add east", "joining with its join token"} {
			if !bytes.Contains(audit, []byte(event)) {
				t.Errorf("the audit log lacks %q", event)
			}
		}
	})
}

func TestAJoinTokenAdmitsOneCA(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent := startParent(w, 1)
		service, outdated := parent.servers[0].downstream, parent.add("east", false)
		added := parent.add("east", false)
		east := parent.install("east", 1, outdated)
		other := parent.install("east-2nd", 1, added)
		pin := added.GetPin()
		call := func(s *simulatedCA, name, pin string) error {
			_, err := service.Joined.Authenticate(t.Context(), must(s.signedTokens(name, pin)(t.Context())))
			return err
		}
		checkRefusal(t, call(east, "east", pin), csr.ReasonJoinToken)
		east.putJoinToken(added.GetJoinToken())
		checkRefusal(t, call(east, "west", pin), csr.ReasonJoinToken)
		checkRefusal(t, call(east, "east", strings.Repeat("0", len(pin))), "another parent")
		east.Check(call(east, "east", pin))
		checkRefusal(t, call(other, "east", pin), csr.ReasonTokenReplayed)
		_, err := parent.tryAdd("east", false)
		checkRefusal(t, err, "--replace")

		token := must(east.signedTokens("east", pin)(t.Context()))
		otherToken := must(other.signedTokens("east", pin)(t.Context()))
		wrongSignature := token[:strings.LastIndex(token, ".")] + otherToken[strings.LastIndex(otherToken, "."):]
		for _, bad := range []string{"", added.GetJoinToken(), token[:len(token)/2], wrongSignature} {
			_, err := service.Joined.Authenticate(t.Context(), bad)
			checkRefusal(t, err, csr.ReasonTokenMalformed)
		}

		// The key is good for issuers only.
		c := parent.callAs(csr.JoinedCluster, "foo", "parent")
		c.Token = east.signedTokens("east", pin)
		_, err = parent.request(c)
		checkRefusal(t, err, csr.ReasonCluster)

		other.putJoinToken(parent.add("west", false).GetJoinToken())
		time.Sleep(6 * time.Minute)
		checkRefusal(t, call(other, "west", pin), "join token of cluster west expired")
		_, err = service.Joined.Authenticate(t.Context(), token)
		checkRefusal(t, err, "clock")

		other.putJoinToken(parent.add("west", false).GetJoinToken())
		must(service.Commands.Forget(t.Context(), "test", "west"))
		checkRefusal(t, call(other, "west", pin), "forgotten")
		must(service.Commands.Allow(t.Context(), "test", "west"))
		checkRefusal(t, call(other, "west", pin), "was not added")

		other.putJoinToken("eyJhbGciOi.secret")
		_, err = other.signedTokens("west", pin)(t.Context())
		if checkRefusal(t, err, "does not hold a join token"); strings.Contains(fmt.Sprint(err), "secret") {
			t.Errorf("the error quotes the file: %v", err)
		}
	})
}

func TestAJoinedClusterIsForgottenAllowedAndReplaced(t *testing.T) {
	onlyInFullSuite(t)
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent := startParent(w, 1)
		service, added := parent.servers[0].downstream, parent.add("east", false)
		east := parent.install("east", 1, added)
		east.run()
		east.Within(time.Minute, east.isCurrent)
		must(service.Commands.Forget(t.Context(), "test", "east"))
		east.Within(2*time.Minute, east.reports("parent.unfollowed", "forgotten"))
		must(service.Commands.Allow(t.Context(), "test", "east"))
		east.Within(time.Minute, east.isCurrent)

		reinstalled := parent.install("east-2nd", 1, added)
		reinstalled.startReplica(0)
		reinstalled.Within(time.Minute, reinstalled.refused(csr.ReasonTokenReplayed))
		reinstalled.putJoinToken(parent.add("east", true).GetJoinToken())
		east.Within(2*time.Minute, east.reports("parent.unfollowed", csr.ReasonJoinToken)) // its open stream has closed
		reinstalled.Within(10*time.Minute, reinstalled.servers[0].readiness.ready)
		reinstalled.runPod()
		reinstalled.Within(time.Minute, reinstalled.isCurrent, allAccept(parent, reinstalled))
	})
}

func TestAClusterReplacesItsCredential(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent := startParent(w, 1)
		east := parent.install("east", 2, parent.add("east", false))
		east.run()
		defer east.Always(allAccept(east))()
		pin := east.pin()
		replaced := []string{}
		join := func() *document.DownstreamJoin {
			return parent.state().Downstream.Get("east", document.JoinedAccount).Join
		}
		for range 2 {
			replaced = append(replaced, join().Pin)
			east.putJoinToken(parent.add("east", true).GetJoinToken())
			east.Within(time.Minute, east.isCurrent, func() error {
				if !join().Joined() {
					return errors.New("east has not joined again")
				}
				return nil
			})
			for _, old := range replaced {
				if !join().Refuses(old) || join().Pin == old {
					t.Errorf("key %s is accepted again", old)
				}
			}
		}
		east.roll()
		east.Within(time.Minute, east.isCurrent)
		if east.pin() != pin {
			t.Error("the pin of east's agents has changed")
		}
	})
}

func TestARunningCAJoinsWithAToken(t *testing.T) {
	onlyInFullSuite(t)
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent := startParent(w, 1)
		east := newCluster(w, "east", 2)
		east.create()
		east.run()
		defer east.Always(allAccept(east))()
		added := parent.add("east", false)
		east.followAdded(parent, added)
		east.roll()
		parent.Within(2*hierarchyTTL, settled(parent, east))

		parent.rotate(migrationTo("mesh.example", phases.All))
		parent.Within(4*hierarchyTTL, settled(parent, east), inDomain("mesh.example", parent, east))
		east.roll()
		east.Within(time.Minute, east.isCurrent)
		if got := parent.add("west", false).GetTrustDomain(); got != "mesh.example" {
			t.Errorf("a new cluster gets the trust domain %s", got)
		}
		_, err := east.tryAdd("north", false)
		checkRefusal(t, err, "`chancery downstream add NAME --server HOST:PORT` at that parent")
	})
}

func TestJoinTokenFileNeedsAPinAndAName(t *testing.T) {
	const pin = "6f1c0c5d2a7e4b9f8d3a61e05b7c94d2"
	for want, c := range map[string]sources.ChanceryConfig{
		"bundleKey is missing":     {Cluster: "east", ServerRoots: "roots.pem"},
		"cluster is missing":       {BundleKey: pin},
		"not a valid cluster name": {BundleKey: pin, Cluster: "East 1"},
		"both set":                 {BundleKey: pin, Cluster: "east", TokenFile: "token"},
	} {
		c.Server = "ca.example:8443"
		c.JoinTokenFile = "join"
		_, err := sources.ParseParent(&sources.ParentConfig{Chancery: &c})
		checkRefusal(t, err, want)
	}
}
