package simulation

import (
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// This file knows whose JWT-SVIDs a workload must accept in a fleet, and whose it must not.

// unshared is the reason of a violation: a workload has the key of a cluster that is excluded or forgotten.
const unshared = "unshared JWT key"

// unreportedKeys names the exception for a cluster that cannot reach its parent when that needs its keys.
const unreportedKeys = "unreported JWT keys"

// sharing is what `downstream defaults` has last said.
type sharing struct {
	ShareJWTKeys    bool
	SharingClusters []string

	since time.Time // zero while a step may have changed it
}

// changesSharing lists the steps after which other clusters may share their keys.
var changesSharing = []string{
	"set-cluster", "set-fleet", "forget-cluster", "allow-cluster", "rebuild-cluster", "rejoin-cluster", "steal-cluster",
	"restore", "lose-store", "lose-disk", "steal-server",
}

// aroundSharing takes a step, and then asks the parent which clusters share their keys, unless that is known.
func (s *sim) aroundSharing(name string, do func() bool) bool {
	if slices.Contains(changesSharing, name) {
		s.sharing = sharing{}
		defer s.told(unreportedKeys, reply{}, deliveryLag+2*refreshHint, s.anyDisturbance)
	}
	done := do()
	var now sharing
	asks := s.layout.Clusters > 0 && s.sharing.since.IsZero()
	if asks && s.queryCurrent(s.site("main"), &now, "downstream", "defaults") {
		now.since = time.Now()
		s.sharing = now
	}
	return done
}

// sharesKeys reports whether the verifier must have the JWT keys of the prover's CA. If known is false, it may or may
// not, because the answer is changing.
func (s *sim) sharesKeys(verifier, prover *workload) (shares, known bool) {
	main := s.site("main")
	from := prover.site
	to := verifier.site
	switch {
	case from == to, from == main && to.Name == "peer":
		return true, true
	case !from.follows(main) || (!to.follows(main) && to.Name != "peer"): // a sibling
		return false, false
	}
	lag := deliveryLag
	if to.Name == "peer" {
		lag += 2 * refreshHint
	}
	x := &s.sharing
	known = !x.since.IsZero() && time.Since(x.since) > lag && !from.gone && !to.gone
	if from == main {
		return true, known && (x.ShareJWTKeys || len(x.SharingClusters) > 0)
	}
	return slices.Contains(x.SharingClusters, from.Name), known
}

// keepsUnshared reports whether a workload that hears from the parent has a key that the fleet should not accept.
func (s *sim) keepsUnshared(verifier *workload, key string) bool {
	return !s.cutOff(verifier) && !s.disturbed(s.site("main")) && verifier.hasKey(key)
}

// acceptsToken takes two agents. It reports whether the first one's workload accepts the JWT-SVID of the second's.
func (s *sim) acceptsToken(args []string) bool {
	verifier := s.workloadOn(args[0])
	prover := s.workloadOn(args[1])
	if verifier == nil || prover == nil || prover.token.Load() == nil {
		s.T.Fatalf("accepts-token %q: there is no such workload, or it has no token", args)
	}
	return verifier.JWTKeys().Accepts(prover.token.Load()) == nil
}

// sharingSteps excludes and includes clusters in a third of the seeds. Like extras, it has a random stream of its own.
type sharingSteps struct {
	*rand.Rand
	active bool
}

func newSharingSteps(seed uint64) sharingSteps {
	r := rand.New(rand.NewPCG(seed, 20))
	return sharingSteps{r, r.IntN(3) == 0}
}

func (x sharingSteps) next(s *sim) []Step {
	if !x.active || s.layout.Clusters == 0 || x.IntN(8) > 0 {
		return nil
	}
	target := pick(x.Rand, "set-fleet", "set-cluster "+pick(x.Rand, clusterNames[:s.layout.Clusters]...))
	return []Step{strings.Fields(target + " --share-jwt-keys=" + pick(x.Rand, "true", "false"))}
}
