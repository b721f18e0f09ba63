package jwtsvid

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/closures"
	"github.com/chancery-project/chancery/trust"
)

// learn gives the agent the revocations of a CA that migrates between own.test and next.test.
func (r *rig) learn(m *chanceryv1.Closures) {
	next := must(trust.NewBundle(must(trust.ParseDomain("next.test")), 1, nil))
	own := must(must(trust.NewBundle(web.Domain(), 1, nil)).WithMigrationBundles(next))
	r.Revocations.Take(&chanceryv1.SyncUpdate{Closures: m}, own, true)
}

func restoredAt(path string, t time.Time) *chanceryv1.Closures {
	return &chanceryv1.Closures{Cutoffs: []*chanceryv1.Closures_Cutoff{{Path: path, Time: timestamppb.New(t)}}}
}

func tokenOf(subject string, issued time.Time) string {
	iat := ""
	if !issued.IsZero() {
		iat = fmt.Sprintf(`,"iat":%d`, issued.Unix())
	}
	return rawToken(goodHeader,
		fmt.Sprintf(`{"sub":"spiffe://%s","aud":["api"],"exp":%d%s}`, subject, time.Now().Add(ttl).Unix(), iat))
}

func TestValidateRefusesRevokedIdentities(t *testing.T) {
	inRig(t, func(r *rig, s *Source) {
		key := publicJWK("rsa", rsaKey())
		publish(t, r.Bundles, bundleOf("own.test", key), bundleOf("next.test", key), bundleOf("partner.test", key))
		now := time.Now().Add(700 * time.Millisecond)
		before := now.Add(-time.Second)
		revoked := &chanceryv1.Closures{Paths: []string{"/web"}}
		restored := restoredAt("/web", now)
		others := &chanceryv1.Closures{Cutoffs: []*chanceryv1.Closures_Cutoff{
			{Time: timestamppb.New(now)}, {Time: timestamppb.New(now), Cluster: "east", Node: "n1"},
		}}
		for _, c := range []struct {
			name, subject string
			list          *chanceryv1.Closures
			issued        time.Time
			refused       bool
		}{
			{"nothing is revoked", "own.test/web", nil, before, false},
			{"revoked", "own.test/web", revoked, before, true},
			{"signed by a replica that missed it", "own.test/web", revoked, now.Add(time.Second), true},
			{"in the other domain of a migration", "next.test/web", revoked, before, true},
			{"a longer path", "own.test/web/x", revoked, before, false},
			{"federated", "partner.test/web", revoked, before, false},
			{"before the restore", "own.test/web", restored, before, true},
			{"before it, in the other domain", "next.test/web", restored, before, true},
			{"without a date", "own.test/web", restored, time.Time{}, true},
			{"in the second of the restore", "own.test/web", restored, now, false},
			{"another identity before it", "own.test/db", restored, before, false},
			{"federated before it", "partner.test/web", restored, before, false},
			{"the agent's clock is a little behind", "own.test/web", restoredAt("/web", now.Add(30*time.Second)), now, true},
			{"a wrong clock has dated the restore", "own.test/web", restoredAt("/web", now.Add(time.Hour)), now, false},
			{"revocations by time and node", "own.test/web", others, before, false},
		} {
			r.learn(c.list)
			_, _, err := s.Validate(r.t.Context(), tokenOf(c.subject, c.issued), "api")
			asRevoked := status.Code(err) == codes.InvalidArgument && strings.Contains(err.Error(), "(revoked)")
			if (err != nil) != c.refused || asRevoked != c.refused {
				t.Errorf("%s: %v", c.name, err)
			}
		}
	})
}

func TestValidateNeedsTheRevocations(t *testing.T) {
	inRig(t, func(r *rig, _ *Source) {
		publish(t, r.Bundles, bundleOf("own.test", publicJWK("rsa", rsaKey())))
		r.Revocations = new(closures.Tracker)
		s := r.source(r.t.Context())
		token := tokenOf("own.test/web", time.Now())
		_, _, err := s.Validate(r.t.Context(), token, "api")
		r.check(status.Code(err) == codes.Unavailable, "a token was judged without the revocations")

		began := time.Now()
		time.AfterFunc(time.Second, func() { r.learn(nil) })
		_, _, err = s.Validate(r.t.Context(), token, "api")
		r.check(err == nil && time.Since(began) == time.Second, "a caller did not get its answer with the first update")
	})
}

// No CRL lists the SVID here, as when the CA has no issuance log.
func TestTheCacheDropsWhatValidationRefuses(t *testing.T) {
	inRig(t, func(r *rig, s *Source) {
		old := r.get(s, "a")
		r.learn(restoredAt("/db", time.Now()))
		r.check(r.get(s, "a") == old, "the restore of another identity dropped the token")

		_, changed := s.LastRestore()
		time.Sleep(time.Second)
		r.learn(restoredAt("/web", time.Now()))
		<-changed
		last, _ := s.LastRestore()
		r.check(last.Equal(time.Now()), "the restore is not reported")
		r.check(r.get(s, "a") != old, "a token from before the restore is served")

		r.learn(nil)
		r.get(s, "b")
		r.learn(&chanceryv1.Closures{Paths: []string{"/web"}})
		r.set(func() { r.err = errDown })
		r.fails(s, codes.Unavailable, "b")
	})
}
