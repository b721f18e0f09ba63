package registrations

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/api/registrationsv1"
	"github.com/chancery-project/chancery/internal/server/admin/access"
)

const listCommand = "chancery registration list"

// CreateRegistration stores a registration, unless an equal one exists.
func (g *Registry) CreateRegistration(
	ctx context.Context, q *registrationsv1.CreateRegistrationRequest,
) (*registrationsv1.CreateRegistrationResponse, error) {
	actor, err := g.config.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	r, err := g.parse(q)
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	id := idOf(r)
	if err := access.Record(g.config.Log, actor, fmt.Sprintf(
		"registration create %s: %s on %s, selectors %q, hint %q", id, r.Path, targetOf(r), r.Selectors, r.Hint,
	)); err != nil {
		return nil, err
	}
	var existing *document.Registration
	err = g.config.Authority.Change(ctx, func(next *document.Document) error {
		if existing = next.Registrations[id]; existing != nil {
			return replica.ErrUnchanged
		}
		if err := add(next, id, r); err != nil {
			return err
		}
		return g.config.CheckFormat(next)
	})
	if err != nil {
		return nil, access.ChangeError(err, listCommand)
	}
	if existing != nil {
		r = existing
	}
	return &registrationsv1.CreateRegistrationResponse{
		Registration: g.current().describer()(id, r), Existed: existing != nil,
	}, nil
}

// ListRegistrations returns the registrations, oldest first.
func (g *Registry) ListRegistrations(
	ctx context.Context, q *registrationsv1.ListRegistrationsRequest,
) (*registrationsv1.ListRegistrationsResponse, error) {
	if err := access.Noted(ctx, g.config.ActorOf, g.config.Note, "registration list"); err != nil {
		return nil, err
	}
	x := g.current()
	var targets []target
	switch machine, group := q.GetMachine(), q.GetGroup(); {
	case machine != "" && group != "":
		return nil, status.Error(codes.InvalidArgument, "specify --machine or --group, not both")
	case machine != "":
		targets = targetsOf(machine, x.doc.Machines[machine])
	case group != "":
		targets = []target{{group: group}}
	default:
		targets = slices.Collect(maps.Keys(x.ids))
	}
	resp, describe := new(registrationsv1.ListRegistrationsResponse), x.describer()
	for _, id := range x.find(targets) {
		resp.Registrations = append(resp.Registrations, describe(id, x.doc.Registrations[id]))
	}
	return resp, nil
}

// DeleteRegistration removes a registration.
func (g *Registry) DeleteRegistration(
	ctx context.Context, q *registrationsv1.DeleteRegistrationRequest,
) (*registrationsv1.DeleteRegistrationResponse, error) {
	id := q.GetId()
	if err := access.Audited(ctx, g.config.ActorOf, g.config.Log,
		fmt.Sprintf("registration delete %.80q", id)); err != nil {
		return nil, err
	}
	if id == csr.MachineRegistration {
		return nil, status.Error(codes.InvalidArgument,
			"a machine's own identity cannot be deleted; use `chancery machine evict NAME`")
	}
	var deleted *document.Registration
	err := g.config.Authority.Change(ctx, func(next *document.Document) error {
		if deleted = next.Registrations[id]; deleted == nil {
			return fmt.Errorf("no registration has the ID %.80q; see the first column of `%s`", id, listCommand)
		}
		delete(next.Registrations, id)
		return g.config.CheckFormat(next)
	})
	if err != nil {
		return nil, access.ChangeError(err, listCommand)
	}
	return &registrationsv1.DeleteRegistrationResponse{Registration: g.current().describer()(id, deleted)}, nil
}

// describer returns a function that describes a registration, with the number of machines that it applies to now.
func (x *index) describer() func(id string, r *document.Registration) *registrationsv1.RegistrationInfo {
	machines, now := map[target]uint32{}, time.Now()
	for name, m := range x.doc.Machines {
		if m.Expired(now) {
			continue
		}
		for _, t := range targetsOf(name, m) {
			machines[t]++
		}
	}
	return func(id string, r *document.Registration) *registrationsv1.RegistrationInfo {
		return &registrationsv1.RegistrationInfo{
			Id: id, SpiffeId: x.domain.URI() + r.Path, Machine: r.Machine, Group: r.Group, Selectors: r.Selectors,
			Hint: r.Hint, Created: timestamppb.New(r.Created), Machines: machines[targetOf(r)],
		}
	}
}
