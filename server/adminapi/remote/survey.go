package remote

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
)

// This file lets a replica survey the others for its metrics, so that alerts see what `chancery status` sees. That is
// no admin's call, so it is not audited.

const (
	// ownSurvey is the method of that call. Its response is the survey of workloads.
	ownSurvey = "workloads"
	// wholeHeader asks for two more responses: the status, and the survey of agents. Release 0.9.0 ignores it.
	wholeHeader = "chancery-survey-whole"
)

// Surveyed is another replica's answer to Survey.
type Surveyed struct {
	Workloads *adminv1.WorkloadSurvey
	Status    *chanceryv1.GetStatusResponse // has only the replica's name if no status followed
	Agents    *adminv1.SurveyAgentsResponse // nil if AgentsErr is set
	AgentsErr error
}

// Survey asks another replica.
func (r *Relay) Survey(ctx context.Context, replica string) (*Surveyed, error) {
	own := r.Own()
	conn, err := r.dial(replica, own, r.verify)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	ctx = metadata.AppendToOutgoingContext(r.outgoing(ctx, own, replica, ownSurvey, access.Caller{}), wholeHeader, "1")
	in, err := adminv1.NewRelayClient(conn).Call(ctx, new(adminv1.Relayed))
	workloads := new(adminv1.WorkloadSurvey)
	if err == nil {
		err = in.RecvMsg(workloads)
	}
	if err != nil {
		return nil, err
	}
	// The workloads are of use even if no more follows.
	a := &Surveyed{Workloads: workloads, Status: &chanceryv1.GetStatusResponse{
		Time: timestamppb.Now(), Store: &chanceryv1.GetStatusResponse_Store{Replica: replica},
	}}
	agents := new(adminv1.SurveyAgentsResponse)
	a.AgentsErr = in.RecvMsg(a.Status)
	if a.AgentsErr == nil {
		a.AgentsErr = in.RecvMsg(agents)
	}
	if a.AgentsErr == nil {
		a.Agents = agents
	}
	return a, nil
}

// serveSurvey answers the Survey of an authenticated replica.
func (r *Relay) serveSurvey(stream grpc.ServerStream) error {
	ctx := stream.Context()
	workloads, err := r.Fleet.SurveyWorkloads(ctx, nil)
	if err != nil {
		return err
	}
	if err := stream.SendMsg(workloads); err != nil || relayHeader(ctx, wholeHeader) == "" {
		return err
	}
	state, err := r.Status()
	if err != nil {
		return err
	}
	if err := stream.SendMsg(state); err != nil {
		return err
	}
	agents, err := r.Fleet.SurveyAgents(ctx, nil)
	if err != nil {
		return err
	}
	return stream.SendMsg(agents)
}
