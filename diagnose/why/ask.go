package why

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
)

const (
	// AskTimeout allows for a server that waits for its API server and for an agent.
	AskTimeout = 20 * time.Second
	// settleTime is how long an update may take to reach an agent and its proxies.
	settleTime = time.Second
)

// ParseSubject returns the request for NAMESPACE/POD, or for a machine's name. cluster may be empty.
func ParseSubject(subject, cluster string) (*adminv1.InspectWorkloadRequest, error) {
	namespace, pod, isPod := strings.Cut(strings.TrimSpace(subject), "/")
	switch {
	case namespace == "" || (isPod && (pod == "" || strings.Contains(pod, "/"))):
		return nil, fmt.Errorf("%.80q is neither NAMESPACE/POD nor the name of a machine", subject)
	case isPod:
		return &adminv1.InspectWorkloadRequest{Cluster: cluster, Namespace: namespace, Pod: pod}, nil
	case cluster != "":
		return nil, fmt.Errorf("%.80q has no namespace; name a pod as NAMESPACE/POD", subject)
	}
	return &adminv1.InspectWorkloadRequest{Machine: namespace}, nil
}

// Inspector asks the replicas about pods and machines, and diagnoses their answers.
type Inspector struct {
	Replicas   *client.Replicas
	Extensions []Extension
}

// Run diagnoses one pod or machine. If an update seems to be on its way, it asks once more. It returns an error only if
// no server answered, or if ctx is canceled.
func (s *Inspector) Run(ctx context.Context, q *adminv1.InspectWorkloadRequest) (Report, error) {
	for last := false; ; last = true {
		report, err := s.RunOnce(ctx, q)
		if err != nil || last || !(report.Settling || report.agentAbsent) {
			return report, err
		}
		if !clock.Sleep(ctx, settleTime) {
			return Report{}, ctx.Err()
		}
	}
}

// RunOnce is like Run, but does not wait for an update.
func (s *Inspector) RunOnce(ctx context.Context, q *adminv1.InspectWorkloadRequest) (Report, error) {
	answers, silence, err := client.CallAll(ctx, s.Replicas, AskTimeout,
		func(ctx context.Context, r *client.Replica) (*answer, error) {
			return adminv1.NewInspectionClient(r.Conn).InspectWorkload(ctx, q)
		})
	if err != nil {
		return Report{}, cmp.Or(ctx.Err(), err)
	}
	return Diagnose(Facts{
		Request: q, Answers: client.Values(answers), Unasked: silence.Names,
		Errors: collect.Map(silence.Errors, error.Error),
	}, s.Extensions), nil
}
