package status

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/ca/checkup"
	kubeadmin "github.com/chancery-project/chancery/internal/admin/kube"
	"github.com/chancery-project/chancery/internal/api/downstreamv1"
	"github.com/chancery-project/chancery/internal/kube/dependents"
)

// podsTimeout bounds the listing of a cluster's pods.
const podsTimeout = time.Minute

// isOlder reports whether a server is from before 0.4.0. Servers do not report their version, but that release added
// this RPC.
func isOlder(ctx context.Context, conn grpc.ClientConnInterface) bool {
	_, err := downstreamv1.NewDownstreamClient(conn).ListDownstream(ctx, new(downstreamv1.ListDownstreamRequest))
	return status.Code(err) == codes.Unimplemented
}

// assessRollback looks for the pods that a rollback to an older chart has left unprotected. That chart's hooks refuse
// nothing, and its servers do not report such pods, so the command reads the cluster itself.
func (in *Installation) assessRollback(ctx context.Context, address string) {
	ctx, cancel := context.WithTimeout(ctx, podsTimeout)
	defer cancel()
	damage, err := kubeadmin.SurveyPods(ctx, address)
	if err != nil {
		in.unknown("whether pods are unprotected, which servers before 0.4.0 do not report; ask as a cluster admin: %v",
			err)
		return
	}
	in.Findings = append(in.Findings, judgeDamage(damage)...)
}

func judgeDamage(d *dependents.Damage) (all []checkup.Finding) {
	for _, r := range d.Removals {
		all = append(all, checkup.Found("release.feature-missing", checkup.Critical, "the release", "lacks %s", r))
	}
	if d.NotInjected.Workloads > 0 {
		severity := checkup.Critical
		if d.Injects { // as between labeling a namespace and restarting its workloads
			severity = checkup.Warning
		}
		all = append(all, checkup.Found("proxy.not-injected", severity, "proxies",
			"were asked for, but are missing from %s", d.NotInjected))
	}
	return all
}
