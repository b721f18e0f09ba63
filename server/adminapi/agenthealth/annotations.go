package agenthealth

import (
	"context"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/names"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// choosingCluster is a cluster that knows the annotations with which its pods choose a key type or a lifetime.
type choosingCluster interface {
	Ready() error
	PodChoices(ctx context.Context, namespace, name, node string, hash []byte) (names.PodAnnotations, error)
}

// withoutMisannotated records the suspects that are refused because of their own annotations, and returns the others.
// It asks no agent, so such pods do not use up the limited queries that real failures need.
func (s *Service) withoutMisannotated(
	ctx context.Context, a hub.Agent, suspects []suspect, out *adminv1.SurveyedAgent,
) (others []suspect) {
	for _, x := range suspects {
		if x.pod != "" {
			x.owner = "pod " + x.pod + s.ofCluster(a.Origin.Cluster)
		} else if !a.IsMachine() {
			x.owner = out.GetName()
		}
		if err := s.annotationError(ctx, a.Origin, x.podHash, x.id); err != nil {
			addMisannotated(out, x, err.Error())
		} else {
			others = append(others, x)
		}
	}
	return others
}

// addMisannotated records that a workload is refused because of its annotations.
func addMisannotated(out *adminv1.SurveyedAgent, x suspect, why string) {
	out.Misannotated = append(out.Misannotated, text.Shorten(x.owner+": "+why, maxFailure))
}

// annotationError returns why the annotations of a running pod deny it an SVID. It is nil if they do not, or if the
// pod watch cannot tell.
func (s *Service) annotationError(ctx context.Context, at evidence.Origin, podHash []byte, id trust.ID) error {
	cluster, knows := s.config.Clusters[at.Cluster].Cluster.(choosingCluster)
	if !knows || cluster.Ready() != nil || !s.needsSVID(at.Cluster, podHash, id) {
		return nil // PodChoices would ask the API server
	}
	namespace, _, _ := id.Workload()
	chosen, _ := cluster.PodChoices(ctx, namespace, "", at.Node, podHash) // an error chooses nothing
	return checkChoices(chosen, s.config.Profile.CheckChoice)
}

// checkChoices returns why a server refuses a pod with these annotations.
func checkChoices(chosen names.PodAnnotations, checkKeyType func(ca.KeyType) error) error {
	keyType, _, err := chosen.Parse()
	if err != nil || keyType == "" {
		return err
	}
	return checkKeyType(ca.KeyType(keyType))
}
