package server

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/test/simulation/world"
)

const fleetIssuer = "https://id.example"

// startTokenFleet starts a new fleet whose parent has an OIDC issuer. jwt is the clusters' config group.
func startTokenFleet(w *world.World, jwt string) (parent, east, west *simulatedCA) {
	parent = newCluster(w, "parent", 1)
	parent.configure("jwt: {issuer: '" + fleetIssuer + "', discovery: {maxAge: 12s}}")
	parent.runAsParent()
	join := func(name string, replicas int) *simulatedCA {
		d := parent.install(name, replicas, parent.add(name, false))
		d.configure("jwt: " + jwt)
		d.run()
		d.Within(time.Minute, d.isCurrent)
		return d
	}
	east = join("east", 2)
	west = join("west", 1)
	w.Within(10*time.Second, allAcceptTokens(parent, east, west))
	return parent, east, west
}

func (s *simulatedCA) token() (*world.JWT, error) {
	text, err := s.pods[0].Workloads[0].FetchJWT(s.T.Context())
	if err != nil {
		return nil, err
	}
	return world.ParseJWT(text)
}

// signingKey returns the ID of the active JWT key, or "".
func (s *simulatedCA) signingKey() string {
	if k := s.state().JWTKeys.In(document.JWTActive); k != nil {
		return k.ID
	}
	return ""
}

func (s *simulatedCA) signsWithAnother(key string) func() error {
	return func() error {
		if now := s.signingKey(); now == key || now == "" {
			return fmt.Errorf("%s has not replaced key %s: %v", s.Name, key, s.jwtKeys())
		}
		return nil
	}
}

func (s *simulatedCA) jwtKeys() *adminv1.JWTKeyList {
	return must(s.servers[0].jwt.Admin().ListJWTKeys(s.asAdmin(), new(adminv1.ListJWTKeysRequest)))
}

func (s *simulatedCA) rotateJWTKey() {
	must(s.servers[0].jwt.Admin().RotateJWTKey(s.asAdmin(), new(adminv1.RotateJWTKeyRequest)))
}

// taintJWTKey returns the CAs that have not confirmed the taint.
func (s *simulatedCA) taintJWTKey(id string) []string {
	return must(s.servers[0].jwt.Admin().TaintJWTKey(s.asAdmin(), &adminv1.TaintJWTKeyRequest{Id: id})).GetFleetBehind()
}

func (s *simulatedCA) podHasKey(id string) bool {
	keys := s.pods[0].Workloads[0].JWTKeys()
	if keys == nil {
		return false
	}
	set := (*keys)[s.Domain]
	return len(set.Key(id)) > 0
}

// allAcceptTokens holds if each CA's pod accepts the others' tokens, and has the key that signs their next ones.
func allAcceptTokens(all ...*simulatedCA) func() error {
	return func() error {
		for _, prover := range all {
			token, err := prover.token()
			if err != nil {
				return err
			} else if token.Issuer != fleetIssuer {
				return fmt.Errorf("a token of %s has the issuer %q", prover.Name, token.Issuer)
			}
			for _, s := range all {
				if s.pods[0].Workloads[0].JWTKeys().Accepts(token) != nil || !s.podHasKey(prover.signingKey()) {
					return fmt.Errorf("%s rejects the tokens of %s: %v", s.Name, prover.Name, prover.jwtKeys())
				}
			}
		}
		return nil
	}
}

func lackKey(id string, all ...*simulatedCA) func() error {
	return func() error {
		if i := slices.IndexFunc(all, func(s *simulatedCA) bool { return s.podHasKey(id) }); i >= 0 {
			return fmt.Errorf("%s still accepts key %s", all[i].Name, id)
		}
		return nil
	}
}

func TestJWTSVIDsStayValidInTheFleetThroughKeyRotations(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent, east, west := startTokenFleet(w, "{}")
		all := []*simulatedCA{parent, east, west}
		sequence := parent.state().Sequence()
		stop := w.Always(allAcceptTokens(all...))
		var old []string
		for _, s := range all {
			old = append(old, s.signingKey())
			s.rotateJWTKey()
		}
		time.Sleep(55 * time.Second)
		if east.signingKey() != old[1] {
			t.Error("east has not waited for the caches of the parent's readers")
		}
		for i, s := range all {
			w.Within(20*time.Second, s.signsWithAnother(old[i]))
		}
		w.Within(9*time.Minute, lackKey(old[0], all...), lackKey(old[1], all...), lackKey(old[2], all...))
		stop()
		if got := parent.state().Sequence(); got < sequence+4 {
			t.Errorf("three keys came and three went, and the sequence went from %d to %d", sequence, got)
		}
	})
}

func TestANewJWTKeyWaitsUntilItHasArrived(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent, east, west := startTokenFleet(w, "{keyLifetime: 12m}")
		first := east.signingKey()
		ofParent := parent.signingKey()
		ofWest := west.signingKey()
		began := west.state().JWTKeys.Get(ofWest).Since
		west.Uplink.Set(world.Hanging)
		east.rotateJWTKey()
		parent.rotateJWTKey()
		west.rotateJWTKey()
		time.Sleep(4 * time.Minute)
		for s, want := range map[*simulatedCA]string{east: "other clusters", parent: "cluster west", west: "the parent"} {
			if keys := s.jwtKeys().GetKeys(); !slices.Equal(keys[len(keys)-1].GetWaitingForFleet(), []string{want}) {
				t.Errorf("%s does not wait for %s: %v", s.Name, want, keys)
			}
		}
		// A disconnected cluster does not block the others' rotations. It keeps signing with the key that they already
		// trust, until that key expires.
		w.Within(9*time.Minute, east.signsWithAnother(first), parent.signsWithAnother(ofParent))
		time.Sleep(time.Until(began.Add(23 * time.Minute)))
		if west.signingKey() != ofWest || west.jwtKeys().GetStalled() == "" {
			t.Errorf("west does not keep its key and report why: %v", west.jwtKeys())
		}
		w.Within(2*time.Minute, west.signsWithAnother(ofWest))
		west.Uplink.Set(world.Working)
		w.Within(2*time.Minute, allAcceptTokens(parent, east, west))
	})
}

func TestATaintedJWTKeyLeavesTheWholeFleet(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent, east, west := startTokenFleet(w, "{}")
		for _, c := range []struct{ at, of *simulatedCA }{{east, east}, {parent, east}, {parent, parent}} {
			key := c.of.signingKey()
			if behind := c.at.taintJWTKey(key); len(behind) > 0 {
				t.Errorf("the taint at %s of the key of %s has not reached %q", c.at.Name, c.of.Name, behind)
			}
			w.Within(time.Second, lackKey(key, parent, east, west))
			w.Within(10*time.Second, allAcceptTokens(parent, east, west))
		}

		west.Uplink.Set(world.Hanging)
		time.Sleep(time.Second)
		for _, c := range []struct {
			at, of *simulatedCA
			behind string
		}{{east, east, "other clusters"}, {parent, west, "cluster west"}, {parent, parent, "cluster west"}} {
			key := c.of.signingKey()
			if behind := c.at.taintJWTKey(key); !slices.Equal(behind, []string{c.behind}) {
				t.Errorf("the taint at %s of the key of %s waits for %q", c.at.Name, c.of.Name, behind)
			}
			w.Check(lackKey(key, parent, east)())
		}
		west.Uplink.Set(world.Working)
		w.Within(2*time.Minute, allAcceptTokens(parent, east, west))
	})
}

func TestACompromiseRemovesTheJWTKeysOfAClusterThatIsCutOff(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent, east, west := startTokenFleet(w, "{}")
		west.Uplink.Set(world.Hanging)
		time.Sleep(time.Second)
		west.rotateJWTKey()
		stolen := west.signingKey()
		unreported := west.state().JWTKeys.In(document.JWTPrepared).ID
		q := rotationOf(document.KindRoot)
		q.Reason = document.ReasonCompromised
		parent.rotate(q)
		w.Within(5*time.Second, lackKey(stolen, parent, east))
		stop := w.Always(func() error {
			return errors.Join(lackKey(stolen, parent, east)(), lackKey(unreported, parent, east)())
		})
		west.Uplink.Set(world.Working)
		w.Within(2*time.Minute, allAcceptTokens(parent, east, west))
		stop()
	})
}

func TestAnAdminRemovesTheJWTKeysOfACluster(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		parent, east, west := startTokenFleet(w, "{}")
		admin := parent.servers[0].downstream
		key := east.signingKey()
		share := func(share bool) {
			must(admin.Commands.Set(t.Context(), "test", &adminv1.SetDownstreamRequest{Name: "east", ShareJwtKeys: &share}))
		}
		share(false)
		w.Within(5*time.Second, lackKey(key, parent, west))
		east.rotateJWTKey() // does not wait for other CAs
		w.Within(5*time.Second, east.signsWithAnother(key))
		key = east.signingKey()
		time.Sleep(time.Minute)
		w.Check(lackKey(key, parent, west)())
		share(true)
		w.Within(10*time.Second, allAcceptTokens(parent, east, west))

		must(admin.Commands.Forget(t.Context(), "test", "east"))
		w.Within(5*time.Second, lackKey(key, parent, west))
		must(admin.Commands.Allow(t.Context(), "test", "east"))
		w.Within(2*time.Minute, allAcceptTokens(parent, east, west))

		parent.add("east", true)
		w.Within(5*time.Second, lackKey(key, parent, west))
	})
}
