package client

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
)

const (
	// maxListed is how many certificates a response lists.
	maxListed = 1000
	// notSearched is part of the line in MissingLogs with which a replica names another replica's log: "log KEY of
	// replica NAME: a dry run searches only the log of the server that handles it".
	notSearched = ": a dry run searches only the log"
)

// PlanRevocation returns what a revocation would affect. Each replica searches its own log.
func PlanRevocation(
	ctx context.Context, address string, q *chanceryv1.RevokeRequest,
) (*chanceryv1.RevokeResponse, Delivery, error) {
	all, err := DialReplicas(ctx, address)
	if err != nil {
		return nil, Delivery{}, err
	}
	defer all.Close()
	plans, silent, err := CallAll(ctx, all, RevokeTimeout,
		func(ctx context.Context, r *Replica) (*chanceryv1.RevokeResponse, error) {
			// A viewer may call PlanRevocation, but not Revoke.
			if IsRemote(address) || r.Conn.Relayed {
				return adminv1.NewOperatorClient(r.Conn).PlanRevocation(ctx, q)
			}
			return chanceryv1.NewAdminClient(r.Conn).Revoke(ctx, q)
		})
	if err != nil {
		return nil, Delivery{}, err
	}
	sum := &chanceryv1.RevokeResponse{Downstream: plans[0].Value.GetDownstream()}
	var answers []revocationAnswer
	for _, p := range plans {
		answers = append(answers, revocationAnswer{Replica: p.Replica, Value: p.Value})
		sum.ServerNode = cmp.Or(sum.ServerNode, p.Value.GetServerNode())
		sum.Count += p.Value.GetCount()
		sum.Certificates = append(sum.Certificates, p.Value.GetCertificates()...)
		sum.Warnings = collect.AppendNew(sum.Warnings, p.Value.GetWarnings()...)
		sum.MissingLogs = collect.AppendNew(sum.MissingLogs, p.Value.GetMissingLogs()...)
	}
	sum.Certificates = sum.Certificates[:min(len(sum.Certificates), maxListed)]
	// A log is not missing if its own replica has answered, or if the one serial that was sought has been found.
	foundSerial := q.GetPredicate().GetSerial() != "" && sum.Count > 0
	sum.MissingLogs = slices.DeleteFunc(sum.MissingLogs, func(line string) bool {
		searched := slices.ContainsFunc(answers, func(a revocationAnswer) bool {
			return strings.HasPrefix(line, "log "+a.GetLogKey()+" ")
		})
		return strings.Contains(line, notSearched) && (searched || foundSerial)
	})
	for i, line := range sum.MissingLogs {
		if log, _, found := strings.Cut(line, notSearched); found {
			sum.MissingLogs[i] = log + ": its replica did not answer"
		}
	}
	d := DeliveryOf(sum)
	d.Scoped = plans[0].GetScoped()
	d.count(answers)
	if !hasPeers(plans[0].Replica) {
		d.Replicas = nil
	}
	for _, replica := range silent.All() {
		d.Unknown = append(d.Unknown, "the certificates and the agents of "+replica)
	}
	return sum, d, nil
}
