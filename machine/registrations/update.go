package registrations

import (
	"context"
	"fmt"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
)

// UpdateRegistration changes some fields of a registration. It keeps its place in the order, and so every process
// keeps its default identity.
func (g *Registry) UpdateRegistration(
	ctx context.Context, q *adminv1.UpdateRegistrationRequest,
) (*adminv1.RegistrationChange, error) {
	actor, err := g.config.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	command := fmt.Sprintf("registration update %.80q", q.GetId())
	before := entry{Name: q.GetId()}
	// Read it in a transaction, so that this replica sees what another has just created. The result stays valid,
	// because an ID's contents never change.
	if err := g.config.Rows.Change(ctx, func(tx *rows.Tx) (err error) {
		before.Value, err = get(tx, before.Name)
		return err
	}); err != nil {
		return nil, g.failed(actor, command, err)
	}
	merged, err := merge(before.Value, q)
	if err != nil {
		return nil, g.failed(actor, command, invalid(ReasonInvalid, err))
	}
	r, refused := g.validate(ctx, merged)
	if refused != nil {
		return nil, g.failed(actor, command, refused)
	}
	c := replacing(before, r)
	if _, err := g.transact(ctx, actor, command, false, func(tx *rows.Tx) ([]change, error) {
		if _, err := get(tx, before.Name); err != nil || c.after.Name == before.Name { // or the update changes nothing
			return nil, err
		}
		return []change{c}, nil
	}); err != nil {
		return nil, err
	}
	return g.describeChanges([]change{c})[0], nil
}

// get returns a registration, or the rejection for an unknown ID.
func get(v rows.Reader, id string) (*document.Registration, error) {
	r := rows.Registrations.Get(v, id)
	if r == nil {
		return nil, access.Reject(ReasonUnknown,
			"no registration has the ID %.80q; see the first column of `%s`", id, listCommand)
	}
	return r, nil
}

// merge returns the request that would create the updated registration.
func merge(
	r *document.Registration, q *adminv1.UpdateRegistrationRequest,
) (*adminv1.CreateRegistrationRequest, error) {
	merged := &adminv1.CreateRegistrationRequest{
		SpiffeId: r.Path, Machine: r.Machine, Group: r.Group, Selectors: r.Selectors, Hint: r.Hint,
		DnsNames: r.DNSNames, CommonName: r.CommonName, TtlSeconds: r.TTL, JwtTtlSeconds: r.JWTTTL,
		Probes: r.Probes, KeysInMemory: r.KeysInMemory, KeyType: r.KeyType,
	}
	to := merged.ProtoReflect()
	from := q.GetValues().ProtoReflect()
	for _, name := range q.GetFields() {
		switch field := to.Descriptor().Fields().ByName(protoreflect.Name(name)); {
		case field == nil:
			return nil, fmt.Errorf("this server does not know the field %.80q", name)
		case name == "machine" || name == "group": // setting one clears the other
			merged.Machine = q.GetValues().GetMachine()
			merged.Group = q.GetValues().GetGroup()
		case from.Has(field):
			to.Set(field, from.Get(field))
		default:
			to.Clear(field)
		}
	}
	return merged, nil
}
