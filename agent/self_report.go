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
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/oidc"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/task"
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

// reportFindings tells the server what only the agent can see, until ctx is canceled. Unlike a Doctor, it makes no
// connection. It leaves out the problems that the server judges itself, and those that a healthy agent can have too.
func (d *daemon) reportFindings(ctx context.Context) error {
	equal := func(x, y []*chanceryv1.AgentFinding) bool {
		return slices.EqualFunc(x, y, func(f, g *chanceryv1.AgentFinding) bool { return proto.Equal(f, g) })
	}
	var reported []*chanceryv1.AgentFinding
	check := func() {
		found := d.ownFindings(ctx)
		if !equal(found, reported) && clock.Sleep(ctx, confirmAfter) && equal(found, d.ownFindings(ctx)) {
			reported = found
			d.clientMetrics.SetSelfReport(process.Release(), found)
		}
	}
	go task.Loop{Every: selfCheckInterval}.Run(ctx, task.Do(check)) // not waited for, because a disk may hang
	return nil
}

// ownFindings checks the agent's credentials and roots, and returns the findings as they are sent.
func (a *assembly) ownFindings(ctx context.Context) []*chanceryv1.AgentFinding {
	s := a.settings
	var all []health.Finding
	var tokenExpiry time.Time
	if s.Machine != nil {
		all = enrollmentFindings(s.Machine.StateDir)
	} else {
		all, tokenExpiry = tokenFindings(ctx, s.TokenFile, time.Now())
	}
	if _, err := client.RootsFile(s.ServerRoots)(); err != nil {
		all = append(all, ownFinding(syncwire.RootsUnusable, err.Error()))
	}
	return collect.Map(all, func(f health.Finding) *chanceryv1.AgentFinding {
		m := &chanceryv1.AgentFinding{Id: f.ID, Text: text.Clip(f.Problem, syncwire.MaxFindingText)}
		if f.ID == syncwire.TokenExpiring {
			m.Hurts = timestamppb.New(tokenExpiry)
		}
		ofToken := f.ID == syncwire.TokenExpiring || f.ID == syncwire.TokenUnusable
		if ofToken && s.Node == nil { // a node agent has no SVID of its own to renew with
			m.Attested = attestationTime(a.mode.managers()[0])
		}
		return m
	})
}

// ownFinding returns a warning, because a server cannot verify what an agent reports.
func ownFinding(id, problem string) health.Finding {
	return health.Found(id, health.Warning, "", "%s", problem)
}

func enrollmentFindings(dir string) (all []health.Finding) {
	if _, err := join.Load(dir); err != nil {
		all = append(all, ownFinding(syncwire.EnrollmentUnusable, err.Error()))
	}
	// Access by the group is no finding here, because Kubernetes adds it to the files of a volume.
	if info, err := os.Stat(join.File(dir)); err == nil && info.Mode()&0o004 != 0 {
		all = append(all, ownFinding(syncwire.KeyExposed, "every user can read the machine's key in "+join.File(dir)))
	}
	return all
}

// tokenFindings returns the problem of a token file, if any, and the token's expiry. It never quotes the token.
func tokenFindings(ctx context.Context, file string, now time.Time) (all []health.Finding, expiry time.Time) {
	token, err := client.TokenFile(file)(ctx)
	if err != nil {
		return append(all, ownFinding(syncwire.TokenUnusable, err.Error())), expiry
	}
	var claims struct {
		Expires float64 `json:"exp"`
		Issued  float64 `json:"iat"`
	}
	if oidc.UnverifiedClaims(token, &claims) != nil {
		return append(all, ownFinding(syncwire.TokenUnusable, "the token in "+file+" is not a JWT")), expiry
	}
	expiry = time.Unix(int64(claims.Expires), 0)
	// A kubelet replaces a token when a fifth of its lifetime is left. The warning starts kubeletDelay after that, but
	// not before the last tenth: for a token of one hour, 6 minutes before its expiry.
	var notice time.Duration
	if claims.Issued > 0 {
		lifetime := expiry.Sub(time.Unix(int64(claims.Issued), 0))
		notice = max(0, min(lifetime/10, lifetime/5-kubeletDelay))
	}
	if claims.Expires > 0 && !now.Before(expiry.Add(-notice)) {
		all = append(all, ownFinding(syncwire.TokenExpiring, "the token in "+file+" is no longer refreshed"))
	}
	return all, expiry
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
