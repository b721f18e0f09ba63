package why

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
)

const (
	// maxDiagnosed limits the pods and machines that are diagnosed for one SPIFFE ID.
	maxDiagnosed = 5
	// maxListed limits the certificates that are fetched from a replica. The search also matches longer IDs that start
	// with the wanted one, but those sort later.
	maxListed = 1000
)

// identityUser is a pod or machine that has a certificate for an identity, or is meant to get one. A direct client
// whose pod the server does not know has no name.
type identityUser struct {
	podOrMachine
	holds  bool // it has a certificate
	direct bool // without an agent
	report *Report
}

// identityFacts are the input of diagnoseIdentity.
type identityFacts struct {
	id            string
	names         []string // id, or else the SPIFFE IDs of its path in all of the CA's trust domains
	heldAs        []string // the names that certificates in use have
	revoked       bool
	registrations []*adminv1.RegistrationInfo
	users         []*identityUser
	byName        map[podOrMachine]*identityUser
	silent        []string // the replicas that did not answer
}

// RunIdentity finds the pods and machines that hold an identity or are registered for it, and diagnoses the first few.
// subject is a SPIFFE ID or its path. A migration keeps the path, so its names in all of the CA's trust domains count.
func (s *Inspector) RunIdentity(ctx context.Context, subject string) (Report, error) {
	all := s.Replicas
	first := all.Reached[0]
	limited, cancel := context.WithTimeout(ctx, AskTimeout)
	defer cancel()
	lineage, err := client.FetchLineage(limited, first.Conn)
	if err != nil || len(lineage) == 0 {
		return Report{}, cmp.Or(client.Explain(all.Address, err), errors.New("the server names no trust domain"))
	}
	f := &identityFacts{id: client.FullID(subject, lineage[0].String()), byName: map[podOrMachine]*identityUser{}}
	f.names = []string{f.id}
	ours := lineage.Owns(f.id)
	if ours {
		f.names = lineage.NamesOf(document.IdentityPath(f.id))
	}
	if id, err := trust.ParseID(f.id); err == nil && ours {
		if namespace, name, isSecret := ca.SecretOf(id); isSecret {
			return s.RunCertificate(ctx, namespace, name)
		}
	}
	if err := f.findCertificates(ctx, all, ours); err != nil {
		return Report{}, err
	}
	if subject != f.id && len(f.heldAs) > 0 && !slices.Contains(f.heldAs, f.id) {
		f.id = f.heldAs[0] // a path means the name that is in use
	}
	if err := f.readState(ctx, first.Conn, ours); err != nil {
		return Report{}, client.Explain(all.Address, err)
	}
	slices.SortFunc(f.users, func(a, b *identityUser) int {
		return cmp.Or(cmp.Compare(a.name, b.name), cmp.Compare(a.cluster, b.cluster))
	})
	for _, u := range f.users[:min(len(f.users), maxDiagnosed)] {
		if u.name != "" {
			u.report = new(s.runOneOfMany(ctx, u.podOrMachine))
		}
	}
	return diagnoseIdentity(f), ctx.Err()
}

// add returns the user of that name, which it adds if it is new.
func (f *identityFacts) add(cluster, name string) *identityUser {
	key := podOrMachine{cluster, name}
	u := f.byName[key]
	if u == nil {
		u = &identityUser{podOrMachine: key}
		f.byName[key] = u
		f.users = append(f.users, u)
	}
	return u
}

// is reports whether a SPIFFE ID that this CA has issued or stored names the identity. ours is set if the identity is
// in one of the CA's trust domains.
func (f *identityFacts) is(id string, ours bool) bool {
	return id == f.id || (ours && id != "" && pathOf(id) == pathOf(f.id))
}

// findCertificates asks each replica which of its agents and clients have a certificate for the identity.
func (f *identityFacts) findCertificates(ctx context.Context, all *client.Replicas, ours bool) error {
	searches := f.names
	if ours && all.Reached[0].GetScoped() { // it is told only the current trust domain
		searches = append(slices.Clip(searches), document.IdentityPath(f.id))
	}
	answers, silent, err := client.CallAll(ctx, all, AskTimeout,
		func(ctx context.Context, r *client.Replica) (found []*adminv1.IdentityInUse, _ error) {
			for _, search := range searches {
				q := &adminv1.ListIdentitiesRequest{Query: &adminv1.IdentityQuery{Search: search, Limit: maxListed}}
				resp, err := adminv1.NewInspectionClient(r.Conn).ListIdentities(ctx, q)
				if err != nil {
					return nil, err
				}
				found = append(found, resp.GetIdentities()...)
			}
			return found, nil
		})
	f.silent = silent.All()
	for _, x := range slices.Concat(client.Values(answers)...) {
		if !f.is(x.GetSpiffeId(), ours) || x.GetVia() == "mint" { // a minted certificate has no pod or machine
			continue
		}
		name := x.GetPod()
		if x.GetVia() == KindMachine {
			name = x.GetNode()
		}
		u := f.add(x.GetCluster(), name)
		u.holds = true
		u.direct = directClients[x.GetVia()] != ""
		f.heldAs = collect.AppendNew(f.heldAs, x.GetSpiffeId())
	}
	return err
}

// readState reads what all replicas share: the identity's revocation, its registrations and their machines.
func (f *identityFacts) readState(ctx context.Context, conn *client.Conn, ours bool) error {
	ctx, cancel := context.WithTimeout(ctx, AskTimeout)
	defer cancel()
	revocations, err := chanceryv1.NewAdminClient(conn).ListRevocations(ctx, new(chanceryv1.ListRevocationsRequest))
	if err != nil {
		return err
	}
	f.revoked = slices.ContainsFunc(revocations.GetRevocations(), func(r *chanceryv1.Revocation) bool {
		return f.is(r.GetPredicate().GetSpiffeId(), ours) && r.GetRestored() == nil
	})
	registrations, err := adminv1.NewRegistrationsClient(conn).ListRegistrations(ctx,
		&adminv1.ListRegistrationsRequest{SpiffeId: f.names[0]})
	if err != nil {
		return err
	}
	machines, err := adminv1.NewMachinesClient(conn).ListMachines(ctx, new(adminv1.ListMachinesRequest))
	if err != nil {
		return err
	}
	groups := map[string]bool{}
	for _, r := range registrations.GetRegistrations() {
		f.registrations = append(f.registrations, r)
		f.revoked = f.revoked || r.GetRevoked()
		if r.GetMachine() != "" {
			f.add("", r.GetMachine())
		} else {
			groups[r.GetGroup()] = true
		}
	}
	for _, m := range machines.GetMachines() {
		if f.is(m.GetSpiffeId(), ours) || groups[m.GetGroup()] {
			f.add("", m.GetName())
		}
	}
	return nil
}
