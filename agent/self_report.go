package agent

import (
	"context"
	"os"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/oidc"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/sync/client"
)

const (
	// selfCheckInterval is how often the agent reads its credentials to find problems.
	selfCheckInterval = 10 * time.Second
	// confirmAfter is when a change is checked again, so that a file that is being replaced is no finding.
	confirmAfter = time.Second
	// kubeletDelay is how long a kubelet may take to replace a token after that is due, at 80% of its lifetime.
	kubeletDelay = 5 * time.Minute
)

type ownFinding = chanceryv1.AgentFinding

// reportFindings tells the server what only the agent can see, until ctx is canceled. Unlike a Doctor, it makes no
// connection, and leaves out what the server judges itself and what a healthy agent can have.
func (s *Settings) reportFindings(ctx context.Context, a *assembly) {
	equal := func(x, y []*ownFinding) bool {
		return slices.EqualFunc(x, y, func(f, g *ownFinding) bool { return proto.Equal(f, g) })
	}
	var reported []*ownFinding
	for {
		found := s.ownFindings(ctx, a)
		if !equal(found, reported) && clock.Sleep(ctx, confirmAfter) && equal(found, s.ownFindings(ctx, a)) {
			reported = found
			a.clientMetrics.SetSelfReport(process.Release(), found)
		}
		if !clock.Sleep(ctx, selfCheckInterval) {
			return
		}
	}
}

func (s *Settings) ownFindings(ctx context.Context, a *assembly) (all []*ownFinding) {
	if s.Machine != nil {
		all = enrollmentFindings(s.Machine.StateDir)
	} else if f := tokenFinding(ctx, s.TokenFile, time.Now()); f != nil {
		if s.Node == nil { // a node agent has no SVID of its own to renew with
			f.Attested = attestationTime(a.mode.managers()[0])
		}
		all = append(all, f)
	}
	if _, err := client.RootsFile(s.ServerRoots)(); err != nil {
		all = append(all, newFinding(syncwire.RootsUnusable, err.Error()))
	}
	return all
}

func newFinding(id, what string) *ownFinding {
	return &ownFinding{Id: id, Text: text.Clip(what, syncwire.MaxFindingText)}
}

func enrollmentFindings(dir string) (all []*ownFinding) {
	if _, err := join.Load(dir); err != nil {
		all = append(all, newFinding(syncwire.EnrollmentUnusable, err.Error()))
	}
	// Access by the group is no finding here, because Kubernetes adds it to the files of a volume.
	if info, err := os.Stat(join.File(dir)); err == nil && info.Mode()&0o004 != 0 {
		all = append(all, newFinding(syncwire.KeyExposed, "every user can read the machine's key in "+join.File(dir)))
	}
	return all
}

// tokenFinding returns the problem of a token file, or nil. Its text never quotes the token.
func tokenFinding(ctx context.Context, file string, now time.Time) *ownFinding {
	token, err := client.TokenFile(file)(ctx)
	if err != nil {
		return newFinding(syncwire.TokenUnusable, err.Error())
	}
	var claims struct {
		Expires float64 `json:"exp"`
		Issued  float64 `json:"iat"`
	}
	if oidc.UnverifiedClaims(token, &claims) != nil {
		return newFinding(syncwire.TokenUnusable, "the token in "+file+" is not a JWT")
	}
	expiry := time.Unix(int64(claims.Expires), 0)
	var notice time.Duration
	if claims.Issued > 0 {
		lifetime := expiry.Sub(time.Unix(int64(claims.Issued), 0))
		notice = max(0, min(lifetime/10, lifetime/5-kubeletDelay))
	}
	if claims.Expires <= 0 || now.Before(expiry.Add(-notice)) {
		return nil
	}
	f := newFinding(syncwire.TokenExpiring, "the token in "+file+" is no longer refreshed")
	f.Hurts = timestamppb.New(expiry)
	return f
}

// attestationTime returns when a token was last presented for the current SVID, or nil.
func attestationTime(k *IdentityManager) *timestamppb.Timestamp {
	id := k.identity()
	if id == nil {
		return nil
	}
	attestation, err := ca.AttestationOf(id.Leaf())
	if err != nil || attestation == nil {
		return nil
	}
	return timestamppb.New(attestation.Time)
}
