package simulation

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/simulation/world"
)

// This file checks where a revocation holds besides CRLs: against a scoped admin, and for JWT-SVIDs.

const (
	// teamAdminPath is the path of the scoped admin that every config lists, and teamPath is an identity of its scope.
	teamAdminPath = "/admin/team"
	teamPath      = "/team/web"

	adminPort = "8445"
)

// listAdmins puts the admin and the scoped admin into a CA's config.
func listAdmins(c *world.CA) {
	c.Config["admins"] = fmt.Sprintf("['spiffe://%s%s']", c.Domain, adminPath)
	c.Config["scopes"] = fmt.Sprintf("[{name: team, admins: ['spiffe://%s%s'], idPaths: [/team]}]", c.Domain, teamAdminPath)
}

// authorSteps chooses the steps of this file. It has a random stream of its own.
type authorSteps struct{ *rand.Rand }

func (x authorSteps) next(s *sim) (steps []Step) {
	if x.IntN(12) > 0 {
		return nil
	}
	at := pick(x.Rand, s.family()...).Name
	if x.IntN(3) == 0 {
		return []Step{{"revoke-token", at, at + pick(x.Rand, "-pod", "-vm")}}
	}
	for range 3 {
		steps = append(steps, Step{"as", at, pick(x.Rand, "admin", "team", "team"), pick(x.Rand, "revoke", "revoke", "restore")})
	}
	return append(steps, Step{"as", at, "team", "restore"})
}

// asTeam runs a command as the scoped admin, with a new certificate.
func (s *sim) asTeam(c *site, args ...string) reply {
	dir := s.admin.Path(s.newName("team"))
	if r := s.run(c, "admin-cert", "create", teamAdminPath, "--write", dir); r.code != exitOK {
		return reply{code: exitFailed}
	}
	var servers []string
	for _, r := range s.inTurn(c) {
		servers = append(servers, net.JoinHostPort(r.Addr.String(), adminPort))
	}
	return s.runOn(s.admin, append(args, "--admin", "tls://"+strings.Join(servers, ","), "--admin-credentials", dir)...)
}

// revokedByAdmin reports whether the team's identity has a revocation in effect that the team has not made there.
func (s *sim) revokedByAdmin(c *site) (is, known bool) {
	var list revocationList
	known = s.isCalm(c) && s.queryCurrent(c, &list, "revoke", "list")
	for _, r := range list.Revocations {
		byTeam := strings.HasPrefix(r.Actor, "spiffe://") && strings.HasSuffix(r.Actor, teamAdminPath)
		is = is || (strings.HasSuffix(r.Predicate.SPIFFEID, teamPath) && r.Restored == nil && !byTeam)
	}
	return is, known
}

// actAs takes admin or team, and revoke or restore. It runs that command for the team's identity.
func (s *sim) actAs(c *site, args []string) bool {
	run := s.run
	if args[0] == "team" {
		run = s.asTeam
	}
	before, knownBefore := s.revokedByAdmin(c)
	r := run(c, args[1], teamPath)
	s.sleep(time.Millisecond) // so that other replicas read the store
	after, known := s.revokedByAdmin(c)
	switch {
	case !known || !knownBefore:
	case args[0] == "admin" && args[1] == "revoke" && r.stored() && !after:
		s.fail("effect: none", "%s has not recorded that an admin revoked %s", c.Name, teamPath)
	case args[0] == "team" && before && !after:
		s.fail("rejected: lifted by a scope", "the team's %s at %s has lifted an admin's revocation", args[1], c.Name)
	case !before && !after && strings.Contains(r.err, "only an admin"):
		s.fail("effect: scope refused", "the team cannot lift its own revocation at %s: %s", c.Name, r.err)
	}
	return r.stored()
}

// validates asks a workload's agent whether a token is valid.
func (s *sim) validates(verifier *workload, token string) (err error) {
	s.await(func() { err = verifier.ValidateJWT(context.Background(), token) })
	return err
}

// newToken asks a workload's agent for a token. It returns "" without one.
func (s *sim) newToken(w *workload) (token string) {
	s.await(func() {
		ctx, cancel := context.WithTimeout(context.Background(), tokenInterval)
		defer cancel()
		token, _ = w.FetchJWT(ctx)
	})
	return token
}

// revokeToken takes an agent, and revokes and restores its workload's identity. Another agent must refuse the token
// from before at both times, and accept the first one from afterwards.
func (s *sim) revokeToken(c *site, args []string) bool {
	of := s.workloadOn(args[0])
	if of == nil || of.site != c || !of.honest() || !s.isCalm(c) {
		return false
	}
	others := s.workloadsOf(c)
	i := slices.IndexFunc(others, func(w *workload) bool { return w.Path != of.Path && w.honest() })
	old := s.newToken(of)
	if i < 0 || s.validates(others[i], old) != nil || !s.revokeIdentity(c, args) {
		return false
	}
	verifier := others[i]
	mustRefuse := func(when string) {
		s.sleep(deliveryLag)
		if s.isCalm(c) && s.validates(verifier, old) == nil {
			s.fail("rejected: token", "%s accepts the JWT-SVID of %s %s", verifier, of, when)
		}
	}
	mustRefuse("while it is revoked")
	if !s.restoreIdentity(c, args) {
		return false
	}
	token := s.newToken(of)
	mustRefuse("from before its restore")
	if token == "" || !s.isCalm(c) || !of.honest() {
		return true
	}
	if err := s.validates(verifier, token); err != nil && strings.Contains(err.Error(), "(revoked)") {
		s.fail("accepted: token", "%s refuses the JWT-SVID that %s got after its restore: %v", verifier, of, err)
	}
	return true
}
