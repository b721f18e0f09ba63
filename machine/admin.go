package machine

import (
	"context"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/trust"
)

// evictionPages is the prefix of a page token for the evictions. ListMachines pages through the machines first, and
// then through the evictions.
const evictionPages = "evicted:"

// Service implements chancery.v1.Machines.
type Service struct {
	adminv1.UnimplementedMachinesServer

	state    storedState
	contacts *contacts
	replicas otherReplicas
	methods  Methods

	profile    *ca.Profile
	servers    []string      // for join tokens; may be empty
	address    func() string // the default for servers
	log        *audit.Log
	actorOf    access.ActorFunc
	recordRead access.RecordReadFunc
}

// describe returns a machine as the admin API shows it.
func describe(state storedState, seen *contacts, name string, m *document.Machine) *adminv1.EnrolledMachine {
	id, _ := state.id(m.Path)
	return &adminv1.EnrolledMachine{
		Name: name, Uid: m.UID, SpiffeId: id.String(), Group: m.Group, Selectors: m.Selectors, Method: m.Method,
		Subject: m.Subject, Enrolled: timestamppb.New(m.Enrolled),
		LastSeen: timestamppb.New(seen.lastSeen(name, m)), Expires: rpc.Timestamp(m.Expires),
	}
}

// ListMachines returns one page of the enrolled machines, or of the blocked ones after those. Without a page size, it
// returns both in full.
func (s *Service) ListMachines(
	ctx context.Context, q *adminv1.ListMachinesRequest,
) (resp *adminv1.ListMachinesResponse, err error) {
	if err := access.RecordedRead(ctx, s.actorOf, s.recordRead, "machine list"); err != nil {
		return nil, err
	}
	resp = new(adminv1.ListMachinesResponse)
	size := int(q.GetPageSize())
	token, atEvictions := strings.CutPrefix(q.GetPageToken(), evictionPages)
	if !atEvictions {
		page, next, err := rows.Machines.Page(s.state.rows.For(ctx), token, size)
		if err != nil {
			return nil, status.Error(codes.InvalidArgument, err.Error())
		}
		for _, m := range page {
			resp.Machines = append(resp.Machines, describe(s.state, s.contacts, m.Name, m.Value))
		}
		token = ""
		resp.NextPageToken = next
		if next != "" {
			return resp, nil
		}
		if size > 0 && len(page) > 0 { // the evictions start on a page of their own
			resp.NextPageToken = evictionPages
			return resp, nil
		}
	}
	page, next, err := rows.Evictions.Page(s.state.rows.For(ctx), token, size)
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	for _, e := range page {
		resp.Evicted = append(resp.Evicted, &adminv1.EvictedMachine{
			Name: e.Name, Method: e.Value.Method, Subject: e.Value.Subject, Evicted: timestamppb.New(e.Value.Time),
		})
	}
	if next != "" {
		resp.NextPageToken = evictionPages + next
	}
	return resp, nil
}

// changeMachine audits and stores an admin's change to the machine with a name.
func (s *Service) changeMachine(ctx context.Context, verb, name string, f func(*rows.Tx) error) error {
	if err := checkName("name", name); err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	if err := access.Audited(ctx, s.actorOf, s.log, "machine "+verb+" "+name); err != nil {
		return err
	}
	if err := s.state.rows.Change(ctx, f); err != nil {
		return access.ChangeError(err, "chancery machine list")
	}
	return nil
}

// AllowMachine removes the block of an evicted machine, so that it can enroll again.
func (s *Service) AllowMachine(
	ctx context.Context, q *adminv1.AllowMachineRequest,
) (*adminv1.AllowMachineResponse, error) {
	return new(adminv1.AllowMachineResponse), s.changeMachine(ctx, "allow", q.GetName(),
		func(tx *rows.Tx) error {
			if rows.Evictions.Get(tx, q.GetName()) == nil {
				return fmt.Errorf("%s is not blocked; `chancery machine list` prints those that are", q.GetName())
			}
			rows.Evictions.Delete(tx, q.GetName())
			return nil
		})
}

// GetCAPin returns the fingerprint of the bundle key, with which a machine verifies the server when it enrolls.
func (s *Service) GetCAPin(ctx context.Context, _ *adminv1.GetCAPinRequest) (*adminv1.GetCAPinResponse, error) {
	if err := access.RecordedRead(ctx, s.actorOf, s.recordRead, "machine ca-pin"); err != nil {
		return nil, err
	}
	key, err := s.state.bundleKey()
	if err != nil {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	return &adminv1.GetCAPinResponse{Pin: trust.KeyFingerprint(key)}, nil
}
