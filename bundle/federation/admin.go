package federation

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

// The relation of a trust domain to this CA.
const (
	Own       = "own"
	Migration = "kin"    // the other end of a migration
	Former    = "former" // local before a migration
	Federated = "federated"
)

// ListTrust describes the known trust domains, or only the requested one.
func (d *Controller) ListTrust(
	ctx context.Context, q *chanceryv1.ListTrustRequest,
) (*chanceryv1.ListTrustResponse, error) {
	actor, err := d.config.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	td, err := domainOf(q.GetTrustDomain(), true)
	if err != nil {
		return nil, err
	}
	d.config.RecordRead(actor, "trust list")
	all, err := d.domains(td)
	if err != nil {
		return nil, err
	}
	return &chanceryv1.ListTrustResponse{Domains: all, Time: timestamppb.Now()}, nil
}

// RefreshTrust fetches the bundle of one federated trust domain now, or those of all. Fetch errors are reported per
// trust domain.
func (d *Controller) RefreshTrust(
	ctx context.Context, q *chanceryv1.RefreshTrustRequest,
) (*chanceryv1.RefreshTrustResponse, error) {
	actor, err := d.config.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	td, err := domainOf(q.GetTrustDomain(), true)
	switch {
	case err != nil:
		return nil, err
	case td.IsZero() && len(d.peers.Load().relation) == 0:
		return nil, status.Error(codes.FailedPrecondition,
			"the config has no `federation` entries, so there is nothing to fetch")
	case !td.IsZero() && d.peers.Load().relation[td] == nil:
		return nil, status.Errorf(codes.FailedPrecondition,
			"trust domain %s is not in `federation` in the config, so it has no bundle endpoint; use `chancery "+
				"trust import %[1]s FILE` to load its bundle from a file", td)
	}
	if err := access.Record(ctx, d.config.Log, actor, strings.TrimSpace("trust refresh "+td.String())); err != nil {
		return nil, err
	}
	_ = d.peers.Load().poller.Refresh(ctx, td) // errors are reported per trust domain
	if err := ctx.Err(); err != nil {
		return nil, status.FromContextError(err).Err()
	}
	all, err := d.domains(td)
	if err != nil {
		return nil, err
	}
	all = slices.DeleteFunc(all, func(x *chanceryv1.TrustedDomain) bool { return x.GetRelationship().GetUrl() == "" })
	return &chanceryv1.RefreshTrustResponse{Domains: all}, nil
}

// ImportTrust stores a federated bundle from an admin or, with Forget, removes one. The change is audited before it is
// stored.
func (d *Controller) ImportTrust(
	ctx context.Context, q *chanceryv1.ImportTrustRequest,
) (*chanceryv1.ImportTrustResponse, error) {
	actor, err := d.config.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	td, err := domainOf(q.GetTrustDomain(), false)
	if err != nil {
		return nil, err
	}
	if q.GetForget() {
		return d.forgetFor(ctx, actor, td, q)
	}
	b, err := spiffebundle.Parse(td, q.GetBundle())
	if err == nil {
		err = CheckUsable(b, time.Now())
	}
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	a := d.config.Authority
	if err := d.refuseOurs(a.Document(), td); err != nil {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	detail := "trust import: " + describe(b)
	if q.GetOlder() {
		detail += ", though it may be older than the one before"
	}
	if err := access.Record(ctx, d.config.Log, actor, detail); err != nil {
		return nil, err
	}
	resp := new(chanceryv1.ImportTrustResponse)
	err = a.Change(ctx, func(next *document.Document) (err error) {
		if err := d.refuseOurs(next, td); err != nil {
			return err
		}
		next.Federated, resp.Changed, err = document.StoreFederated(next.Federated, b, actor, q.GetOlder(),
			time.Now())
		if err == nil && !resp.Changed {
			err = replica.ErrUnchanged
		}
		return err
	})
	if err != nil {
		return nil, access.ChangeError(err, "chancery trust list")
	}
	return resp, nil
}

// forgetFor removes a stored bundle for an admin. It refuses one that the config or the parent would bring back.
func (d *Controller) forgetFor(
	ctx context.Context, actor string, td trust.Domain, q *chanceryv1.ImportTrustRequest,
) (*chanceryv1.ImportTrustResponse, error) {
	r := d.peers.Load().relation[td]
	switch {
	case len(q.GetBundle()) > 0 || q.GetOlder():
		return nil, status.Error(codes.InvalidArgument,
			"a request to forget a trust domain must not set bundle or older")
	case r != nil:
		return nil, status.Errorf(codes.FailedPrecondition,
			"the config federates with %s (%s), so its bundle would be fetched again; remove it from `federation` "+
				"on every server and restart them", td, r.URL)
	case d.config.Authority.Document().Federated[td.String()].Inherited():
		return nil, status.Errorf(codes.FailedPrecondition,
			"the bundle of %s comes from the parent, which would send it again; run the command there", td)
	case d.config.Authority.Document().Federated[td.String()] == nil:
		return nil, status.Errorf(codes.FailedPrecondition,
			"no bundle is stored for federated trust domain %s; `chancery trust list` shows the stored ones", td)
	}
	err := d.forget(ctx, td, actor, "trust forget "+td.String(), d.config.Authority.Change,
		func(*document.FederatedDomain) bool { return true })
	if err != nil {
		return nil, access.ChangeError(err, "chancery trust list")
	}
	return &chanceryv1.ImportTrustResponse{Changed: true}, nil
}

// domainOf parses a request's trust domain. If that is optional, an empty name gives the zero Domain.
func domainOf(name string, optional bool) (trust.Domain, error) {
	if name == "" && optional {
		return trust.Domain{}, nil
	}
	td, err := trust.ParseDomain(name)
	if err != nil {
		return td, status.Error(codes.InvalidArgument, err.Error())
	}
	return td, nil
}

// domains describes the known trust domains: the local one, those of migrations, then federated ones by name. If only
// is set, it must be among them.
func (d *Controller) domains(only trust.Domain) ([]*chanceryv1.TrustedDomain, error) {
	k := d.known()
	if k.ownErr != nil {
		return nil, status.Error(codes.Internal, k.ownErr.Error())
	}
	all, err := d.ours(k)
	if err != nil {
		return nil, status.Error(codes.Internal, err.Error())
	}
	relations := map[trust.Domain]Status{}
	for _, s := range d.peers.Load().poller.Status() {
		relations[s.Relationship.Domain] = s
	}
	for _, td := range d.peerDomains(k) {
		one := &chanceryv1.TrustedDomain{TrustDomain: td.String(), Standing: Federated}
		if f := k.byDomain[td]; f != nil {
			one.Bundle = f.stored.Bundle
			one.Previous = f.stored.Previous
			one.Since = timestamppb.New(f.stored.Since)
			one.Actor = f.stored.Actor
			if f.bundle != nil {
				one.Sequence = f.bundle.Sequence
			}
		}
		if d.peers.Load().relation[td] != nil {
			one.Relationship = d.relationship(relations[td])
		}
		all = append(all, one)
	}
	if only.IsZero() {
		return all, nil
	}
	i := slices.IndexFunc(all, func(x *chanceryv1.TrustedDomain) bool { return x.TrustDomain == only.String() })
	if i < 0 {
		return nil, status.Errorf(codes.FailedPrecondition,
			"no roots are known for trust domain %s; `chancery trust list` shows the known trust domains", only)
	}
	return all[i : i+1], nil
}

// peerDomains returns the trust domains that have a stored bundle or a relationship, sorted by name.
func (d *Controller) peerDomains(k *known) []trust.Domain {
	all := slices.AppendSeq(slices.Collect(maps.Keys(k.byDomain)), maps.Keys(d.peers.Load().relation))
	slices.SortFunc(all, func(x, y trust.Domain) int { return strings.Compare(x.String(), y.String()) })
	return slices.Compact(all)
}

// ours describes the trust domains of this authority.
func (d *Controller) ours(k *known) (all []*chanceryv1.TrustedDomain, err error) {
	var since time.Time // the creation of the newest root, which stands for the bundle's last change
	for _, s := range k.document.Domains {
		for _, a := range s.Authorities {
			if a.Kind == document.KindRoot && a.Created.After(since) {
				since = a.Created
			}
		}
	}
	for i, b := range k.served {
		one := &chanceryv1.TrustedDomain{
			TrustDomain: b.Domain.String(), Standing: Migration, Sequence: b.Sequence, Since: timestamppb.New(since),
		}
		switch {
		case i == 0:
			one.Standing = Own
		case len(b.Roots) == 0:
			one.Standing = Former
		}
		one.Bundle, err = b.Marshal()
		if err != nil {
			return nil, fmt.Errorf("bundle of %s: %w", b.Domain, err)
		}
		all = append(all, one)
	}
	return all, nil
}

func (d *Controller) relationship(s Status) *chanceryv1.Relationship {
	r := &chanceryv1.Relationship{
		Url: s.Relationship.URL, Profile: string(s.Relationship.Profile),
		EndpointSpiffeId: s.Relationship.EndpointID.String(),
		LastSuccess:      rpc.Timestamp(s.LastSuccess), LastTry: rpc.Timestamp(s.LastTry),
		NextTry: rpc.Timestamp(s.Next), Error: s.Error,
	}
	if hint, ok := d.RefreshHint(s.Relationship.Domain); ok && hint > 0 {
		r.RefreshHint = durationpb.New(hint)
	}
	return r
}

// Report returns the federation part of the server's status.
func (d *Controller) Report() (all []health.Federated, e *health.BundleEndpoint) {
	domains, err := d.domains(trust.Domain{})
	if err != nil {
		return nil, nil // reported elsewhere in the status
	}
	k := d.known()
	for _, x := range domains {
		if x.GetStanding() != Federated {
			continue
		}
		roots := 0
		if td, err := trust.ParseDomain(x.GetTrustDomain()); err == nil && k.bundleOf(td) != nil {
			roots = len(k.bundleOf(td).Roots)
		}
		all = append(all, health.NewFederated(x.GetTrustDomain(), x.GetSince(), roots, x.GetRelationship()))
	}
	if d.config.Settings.endpoint == nil {
		return all, nil
	}
	e = &health.BundleEndpoint{Listen: d.config.Settings.endpoint.Listen}
	if d.listener != nil {
		e.Listen = d.listener.Addr().String()
	}
	if d.pair != nil {
		if pair := d.pair.Current(); pair != nil {
			e.NotAfter = &pair.Leaf.NotAfter
		}
		if err := d.pair.Failure.Err(); err != nil {
			e.Error = err.Error()
		}
	}
	return all, e
}
