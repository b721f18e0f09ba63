package machines

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/api/machinesv1"
	"github.com/chancery-project/chancery/internal/server/admin/access"
	"github.com/chancery-project/chancery/trust"
)

// confirmTimeout is how long an eviction waits for the other replicas.
const confirmTimeout = 15 * time.Second

// Service implements chancery.v1.Machines.
type Service struct {
	machinesv1.UnimplementedMachinesServer
	*Registry
}

func (r *Registry) describe(name string, m *document.Machine) *machinesv1.EnrolledMachine {
	id, _ := r.id(m.Path)
	out := &machinesv1.EnrolledMachine{
		Name: name, Uid: m.UID, SpiffeId: id.String(), Group: m.Group, Selectors: m.Selectors, Method: m.Method,
		Subject: m.Subject, Enrolled: timestamppb.New(m.Enrolled),
	}
	if !m.Expires.IsZero() {
		out.Expires = timestamppb.New(m.Expires)
	}
	return out
}

// ListMachines implements chancery.v1.Machines.
func (s Service) ListMachines(
	ctx context.Context, _ *machinesv1.ListMachinesRequest,
) (*machinesv1.ListMachinesResponse, error) {
	if err := access.Noted(ctx, s.env.ActorOf, s.env.Note, "machine list"); err != nil {
		return nil, err
	}
	resp, d := new(machinesv1.ListMachinesResponse), s.document()
	for _, name := range slices.Sorted(maps.Keys(d.Machines)) {
		if m := live(d, name, time.Now()); m != nil {
			resp.Machines = append(resp.Machines, s.describe(name, m))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(d.Evictions)) {
		e := d.Evictions[name]
		resp.Evicted = append(resp.Evicted, &machinesv1.EvictedMachine{
			Name: name, Method: e.Method, Subject: e.Subject, Evicted: timestamppb.New(e.Time),
		})
	}
	return resp, nil
}

// changeMachine audits and stores an admin's change to the machine with a name.
func (s Service) changeMachine(ctx context.Context, verb, name string, f func(*document.Document) error) error {
	if err := checkName("name", name); err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	if err := access.Audited(ctx, s.env.ActorOf, s.env.Log, "machine "+verb+" "+name); err != nil {
		return err
	}
	if err := s.env.Replica.Change(ctx, f); err != nil {
		return access.ChangeError(err, "chancery machine list")
	}
	return nil
}

// EvictMachine implements chancery.v1.Machines.
func (s Service) EvictMachine(
	ctx context.Context, q *machinesv1.EvictMachineRequest,
) (*machinesv1.EvictMachineResponse, error) {
	name := q.GetName()
	resp := &machinesv1.EvictMachineResponse{Node: csr.MachineCluster + "/" + name}
	var version uint64
	err := s.changeMachine(ctx, "evict", name, func(next *document.Document) error {
		m := next.Machines[name]
		if m == nil {
			return fmt.Errorf("no machine is enrolled as %s; `chancery machine list` prints them, and `chancery "+
				"revoke --node %s` revokes the SVIDs of a former one", name, resp.Node)
		}
		delete(next.Machines, name)
		// A spare token for the name would let the machine back in.
		maps.DeleteFunc(next.JoinTokens, func(_ string, t *document.JoinToken) bool {
			return t.Name == name && t.Used.IsZero()
		})
		if resp.Blocked, version = m.Method != methodJoinToken, next.Version; resp.Blocked {
			put(&next.Evictions, name, &document.Eviction{
				Method: m.Method, Subject: m.Subject, Time: time.Now().UTC().Truncate(time.Second),
			})
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	resp.Unconfirmed = s.waitForReplicas(ctx, version)
	resp.Time = timestamppb.Now()
	return resp, nil
}

// waitForReplicas waits until the other live replicas use a version of the document, and returns those that do not.
func (r *Registry) waitForReplicas(ctx context.Context, version uint64) (behind []string) {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	for {
		changed := r.env.Board.Changed()
		behind = nil
		for _, l := range r.document().Live() {
			if l.Replica != r.env.Replica.Replica() && !slices.ContainsFunc(r.env.Board.Others(),
				func(n board.Note) bool { return n.Replica == l.Replica && n.Acknowledged >= version }) {
				behind = append(behind, l.Replica)
			}
		}
		if len(behind) == 0 {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return behind
		}
	}
}

// AllowMachine implements chancery.v1.Machines.
func (s Service) AllowMachine(
	ctx context.Context, q *machinesv1.AllowMachineRequest,
) (*machinesv1.AllowMachineResponse, error) {
	return new(machinesv1.AllowMachineResponse), s.changeMachine(ctx, "allow", q.GetName(),
		func(next *document.Document) error {
			if next.Evictions[q.GetName()] == nil {
				return fmt.Errorf("%s is not blocked; `chancery machine list` prints those that are", q.GetName())
			}
			delete(next.Evictions, q.GetName())
			return nil
		})
}

// GetCAPin implements chancery.v1.Machines.
func (s Service) GetCAPin(ctx context.Context, _ *machinesv1.GetCAPinRequest) (*machinesv1.GetCAPinResponse, error) {
	if err := access.Noted(ctx, s.env.ActorOf, s.env.Note, "machine ca-pin"); err != nil {
		return nil, err
	}
	key, err := s.bundleKey()
	if err != nil {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	return &machinesv1.GetCAPinResponse{Pin: trust.KeyFingerprint(key)}, nil
}
