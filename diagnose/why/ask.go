package why

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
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

// Inspector asks the servers of an admin address about pods and machines, and diagnoses their answers.
type Inspector struct {
	Address    string
	Conns      []*client.Conn
	DialErr    error // why other servers are not in Conns
	Extensions []Extension
}

// Dial connects to all servers of an admin address. The caller must call Close.
func Dial(ctx context.Context, address string, extensions []Extension) *Inspector {
	conns, err := client.DialAll(ctx, address)
	return &Inspector{Address: address, Conns: conns, DialErr: err, Extensions: extensions}
}

// inspectorOf returns an Inspector that borrows the connections to the replicas that were reached.
func inspectorOf(all *client.Replicas, extensions []Extension) *Inspector {
	conns := collect.Map(all.Reached, func(r *client.Replica) *client.Conn { return r.Conn })
	return &Inspector{Address: all.Address, Conns: conns, DialErr: all.Failure, Extensions: extensions}
}

// Close closes the connections.
func (s *Inspector) Close() {
	for _, c := range s.Conns {
		c.Close()
	}
}

// Run diagnoses one pod or machine. If an update seems to be on its way, it asks once more. It returns an error only if
// no server answered, or if ctx is canceled.
func (s *Inspector) Run(ctx context.Context, q *adminv1.InspectWorkloadRequest) (Report, error) {
	for last := false; ; last = true {
		facts, err := s.ask(ctx, q)
		if err != nil {
			return Report{}, err
		}
		if report := Diagnose(facts, s.Extensions); last || !(report.Settling || report.agentAbsent) {
			return report, nil
		}
		if !clock.Sleep(ctx, settleTime) {
			return Report{}, ctx.Err()
		}
	}
}

// reply is what one server returned.
type reply struct {
	answer   *answer
	replicas *chanceryv1.ListReplicasResponse
}

// ask collects the answers of all connected servers, and the names of the live replicas that gave none.
func (s *Inspector) ask(ctx context.Context, q *adminv1.InspectWorkloadRequest) (Facts, error) {
	limited, cancel := context.WithTimeout(ctx, AskTimeout)
	defer cancel()
	replies, errs := client.Each(s.Conns, func(conn *client.Conn) (r reply, err error) {
		r.replicas, err = chanceryv1.NewAdminClient(conn).ListReplicas(limited, &chanceryv1.ListReplicasRequest{})
		if err == nil {
			r.answer, err = adminv1.NewInspectionClient(conn).InspectWorkload(limited, q)
		}
		return r, client.Explain(s.Address, err)
	})
	f := Facts{Request: q}
	answered := map[string]bool{}
	if s.DialErr != nil {
		f.Errors = append(f.Errors, s.DialErr.Error())
	}
	for i, r := range replies {
		if errs[i] != nil {
			f.Errors = append(f.Errors, s.Conns[i].Name+": "+errs[i].Error())
		} else if name := r.answer.GetReplica(); !answered[name] { // two addresses may reach one replica
			answered[name] = true
			f.Answers = append(f.Answers, r.answer)
		}
	}
	if len(f.Answers) == 0 {
		return f, cmp.Or(ctx.Err(), cmp.Or(errs...), s.DialErr, errors.New("no server to ask"))
	}
	for i, r := range replies {
		for _, x := range r.replicas.GetReplicas() {
			// A server that has answered counts as asked, even if its own entry has another name than its answer.
			if x.GetDeclaredDead() == nil && !answered[x.GetName()] && !(x.GetOwn() && errs[i] == nil) {
				f.Unasked = append(f.Unasked, x.GetName())
			}
		}
	}
	f.Unasked = collect.Distinct(f.Unasked)
	return f, nil
}
