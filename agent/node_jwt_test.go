//go:build !noclientset

package agent_test

import (
	"github.com/chancery-project/chancery/test/nodetest"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/jwtsvid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
)

// as attributes the next connection to a pod.
func (s *nodeSite) as(p *corev1.Pod) workloadapi.ClientOption {
	s.Caller.Store(string(p.UID))
	return workloadapi.WithAddr("unix://" + s.Dir + "/s/a.sock")
}

func (s *nodeSite) validJWT(validator *corev1.Pod, token string, subject *corev1.Pod) {
	s.Helper()
	svid, err := workloadapi.ValidateJWTSVID(s.Context(), token, "api", s.as(validator))
	if err != nil || svid.ID.String() != nodetest.IDOf(subject).String() {
		s.Errorf("validating the token of %s: %v", subject.Name, err)
	}
}

// checkJWT returns a token of web1.
func (s *nodeSite) checkJWT(web1, web2, db *corev1.Pod) string {
	params := jwtsvid.Params{Audience: "api"}
	tokens := map[*corev1.Pod]string{}
	for _, p := range []*corev1.Pod{web1, web2, db} {
		tokens[p] = must(workloadapi.FetchJWTSVID(s.Context(), params, s.as(p))).Marshal()
		s.validJWT(db, tokens[p], p)
	}
	if tokens[web1] == tokens[web2] {
		s.Error("two pods share a token")
	}
	params.Subject = spiffeid.RequireFromString(nodetest.IDOf(web1).String())
	if _, err := workloadapi.FetchJWTSVID(s.Context(), params, s.as(db)); status.Code(err) != codes.PermissionDenied {
		s.Errorf("requesting another pod's identity: %v", err)
	}
	return tokens[web1]
}
