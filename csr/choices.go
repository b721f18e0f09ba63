package csr

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/kube/names"
)

// reasonChoice means that the key type or the lifetime that a pod or a registration has chosen cannot be issued.
const reasonChoice = "CHOICE_INVALID"

// minPodTTL keeps a pod from loading the agent and the servers, which it shares with other namespaces.
const minPodTTL = time.Minute

// choosingCluster is a Cluster that knows the annotations of its pods.
type choosingCluster interface {
	// PodChoices returns what a live pod has chosen. name and node may be empty.
	PodChoices(ctx context.Context, namespace, name, node string, hash []byte) (names.PodAnnotations, error)
}

// addChoices applies a pod's annotations to its grant, and checks the chosen key type. It returns the lifetime to
// issue. A pod's own lifetime replaces the requested one, which is its agent's setting for all pods.
func (a *authorizer) addChoices(ctx context.Context, c caller, r certRequest, g *grant) (time.Duration, *Denial) {
	chosen, d := a.podChoices(ctx, c, r, g)
	if d != nil {
		return 0, d
	}
	keyType, ttl, err := chosen.Parse()
	// Raise a shorter lifetime to minPodTTL, or to the profile's default if that is less.
	if ttl > 0 {
		ttl = max(ttl, min(minPodTTL, a.profile.DefaultTTL()))
	}
	g.terms.KeyType = cmp.Or(g.terms.KeyType, ca.KeyType(keyType)) // a registration's choice wins
	if err == nil && g.terms.KeyType != "" {
		err = a.profile.CheckChoice(g.terms.KeyType)
	}
	if err != nil {
		return 0, &Denial{Code: codes.PermissionDenied, Reason: reasonChoice, Detail: fmt.Sprintf("%s: %v", g.id, err)}
	}
	return g.terms.lifetime(cmp.Or(ttl, r.lifetime)), nil
}

// podChoices returns the annotations of the pod that a grant is bound to, if any.
func (a *authorizer) podChoices(
	ctx context.Context, c caller, r certRequest, g *grant,
) (names.PodAnnotations, *Denial) {
	ofPod := c.Machine == "" && g.att != nil && len(g.att.PodHash) > 0
	cluster, knows := a.clusters[c.Cluster].Cluster.(choosingCluster)
	if !ofPod || !knows || r.linkerd != nil {
		return names.PodAnnotations{}, nil
	}
	namespace := c.Namespace
	name := c.PodName
	// A node agent asks for another pod, whose name the request does not have.
	if r.pod != "" {
		namespace, _, _ = cmp.Or(g.account, g.id).Workload()
		name = ""
	}
	chosen, err := cluster.PodChoices(ctx, namespace, name, g.att.Node, g.att.PodHash)
	if err != nil {
		return chosen, asDenial(err)
	}
	return chosen, nil
}
