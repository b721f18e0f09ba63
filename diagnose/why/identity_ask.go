package why

import (
	"cmp"
	"context"
	"slices"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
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
	revoked       bool
	registrations []*adminv1.RegistrationInfo
	users         []*identityUser
	byName        map[podOrMachine]*identityUser
	silent        []string // the replicas that did not answer
}

// RunIdentity finds the pods and machines that hold a SPIFFE ID or are registered for it, and diagnoses the first few.
func RunIdentity(ctx context.Context, address, id string, extensions []Extension) (Report, error) {
	all, err := client.DialReplicas(ctx, address)
	if err != nil {
		return Report{}, err
	}
	defer all.Close()
	f := &identityFacts{id: id, byName: map[podOrMachine]*identityUser{}}
	if err := f.findCertificates(ctx, all); err != nil {
		return Report{}, err
	}
	if err := f.readState(ctx, all.Reached[0].Conn); err != nil {
		return Report{}, client.Explain(address, err)
	}
	slices.SortFunc(f.users, func(a, b *identityUser) int {
		return cmp.Or(cmp.Compare(a.name, b.name), cmp.Compare(a.cluster, b.cluster))
	})
	servers := inspectorOf(all, extensions)
	for _, u := range f.users[:min(len(f.users), maxDiagnosed)] {
		if u.name != "" {
			u.report = new(servers.runOneOfMany(ctx, u.podOrMachine))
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

// findCertificates asks each replica which of its agents and clients have a certificate for the identity.
func (f *identityFacts) findCertificates(ctx context.Context, all *client.Replicas) error {
	q := &adminv1.ListIdentitiesRequest{Query: &adminv1.IdentityQuery{Search: f.id, Limit: maxListed}}
	answers, silent, err := client.CallAll(ctx, all, AskTimeout,
		func(ctx context.Context, r *client.Replica) (*adminv1.ListIdentitiesResponse, error) {
			return adminv1.NewInspectionClient(r.Conn).ListIdentities(ctx, q)
		})
	f.silent = silent.All()
	for _, a := range answers {
		for _, x := range a.Value.GetIdentities() {
			if x.GetSpiffeId() != f.id || x.GetVia() == "mint" { // a minted certificate has no pod or machine
				continue
			}
			name := x.GetPod()
			if x.GetVia() == KindMachine {
				name = x.GetNode()
			}
			u := f.add(x.GetCluster(), name)
			u.holds = true
			u.direct = directClients[x.GetVia()] != ""
		}
	}
	return err
}

// readState reads what all replicas share: the identity's revocation, its registrations and their machines.
func (f *identityFacts) readState(ctx context.Context, conn *client.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, AskTimeout)
	defer cancel()
	revocations, err := chanceryv1.NewAdminClient(conn).ListRevocations(ctx, new(chanceryv1.ListRevocationsRequest))
	if err != nil {
		return err
	}
	lineage, err := client.FetchLineage(ctx, conn)
	if err != nil {
		return err
	}
	ours := lineage.Owns(f.id)
	f.revoked = slices.ContainsFunc(revocations.GetRevocations(), func(r *chanceryv1.Revocation) bool {
		id := r.GetPredicate().GetSpiffeId() // one from before a migration names the former trust domain
		return (id == f.id || (ours && id != "" && pathOf(id) == pathOf(f.id))) && r.GetRestored() == nil
	})
	registrations, err := adminv1.NewRegistrationsClient(conn).ListRegistrations(ctx,
		&adminv1.ListRegistrationsRequest{SpiffeId: f.id})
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
		if m.GetSpiffeId() == f.id || groups[m.GetGroup()] {
			f.add("", m.GetName())
		}
	}
	return nil
}
