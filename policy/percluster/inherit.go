package percluster

import (
	"cmp"
	"maps"
	"reflect"
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
)

// OtherCluster ends the name of an inherited authorization policy. No Kubernetes object can have such a name, so it
// never stands for one of the workload's cluster. It applies only to the workloads whose sets have it.
const OtherCluster = ":other-cluster"

// Outcome names the objects of other clusters that select a workload.
type Outcome struct {
	// Inherited restrict the workload. Ignored could have weakened or replaced what its own cluster declares.
	Inherited, Ignored []policy.Ref
}

func (o *Outcome) inherit(ref policy.Ref) { o.Inherited = collect.AppendNew(o.Inherited, ref) }
func (o *Outcome) ignore(ref policy.Ref)  { o.Ignored = collect.AppendNew(o.Ignored, ref) }

// Inherit returns own, a workload's set from its own cluster, with the restrictions of all, its set from the objects of
// all clusters. The result admits no request that own denies. annotated is set if the workload's own Namespace sets
// Linkerd's defaults. The package comment lists the rules.
func Inherit(own, all *policy.Set, annotated bool) (*policy.Set, Outcome) {
	var o Outcome
	out := *own
	if closure(own) != nil {
		return &out, o
	}
	if denial := closure(all); denial != nil { // what did not fit may have been a denial
		return own.Denying(denial), Outcome{Inherited: []policy.Ref{denial.Ref}}
	}
	out.Authorizations = o.authorizations(own, all)
	out.Requests = o.requests(own, all)
	out.Peer = o.peer(own.Peer, all.Peer)
	out.Ports = o.ports(own, all, annotated)
	if len(o.Inherited) > 0 && weight(&out) > policy.MaxSetBytes {
		return own.Denying(policy.OverLimit(own.Workload.Namespace, "the workload's policies are too large together "+
			"with those that it inherits from other clusters; set policy.isolateClusters")), o
	}
	return &out, o
}

// closure returns the denial that replaces all of a workload's policies because of a limit, or nil.
func closure(s *policy.Set) *policy.Authorization {
	if len(s.Authorizations) == 1 && s.Authorizations[0].Ref.Kind == policy.KindLimit &&
		s.Authorizations[0].Ref.Namespace == s.Workload.Namespace {
		return s.Authorizations[0]
	}
	return nil
}

func weight(s *policy.Set) (n int) {
	for _, a := range s.Authorizations {
		n += attach.Weight(&policy.Object{Authorization: a})
	}
	for _, r := range s.Requests {
		n += attach.Weight(&policy.Object{Request: r})
	}
	return n
}

func allows(a *policy.Authorization) bool { return a.Action == policy.Allow && !a.DryRun }

// authorizations adds other clusters' policies. A further ALLOW policy admits more, unless it is the first, so those
// are inherited only by a workload that has none.
func (o *Outcome) authorizations(own, all *policy.Set) []*policy.Authorization {
	byRef := collect.Index(own.Authorizations, func(a *policy.Authorization) policy.Ref { return a.Ref })
	out := slices.Clip(own.Authorizations)
	hasAllow := slices.ContainsFunc(own.Authorizations, allows)
	for _, a := range all.Authorizations {
		switch namesake := byRef[a.Ref]; {
		// the workload has this policy already
		case namesake == a || (namesake != nil && sameAuthorization(*namesake, *a)):
		case a.DryRun || (a.Action == policy.Allow && hasAllow):
			o.ignore(a.Ref)
		default:
			renamed := *a
			renamed.Ref.Name += OtherCluster
			out = append(out, &renamed)
			o.inherit(a.Ref)
		}
	}
	if len(out) > len(own.Authorizations) {
		slices.SortStableFunc(out, func(x, y *policy.Authorization) int {
			return cmp.Or(cmp.Compare(x.Ref.Namespace, y.Ref.Namespace), cmp.Compare(x.Ref.Name, y.Ref.Name))
		})
	}
	return out
}

func sameAuthorization(x, y policy.Authorization) bool {
	y.Created = x.Created
	return reflect.DeepEqual(x, y)
}

// requests takes other clusters' RequestAuthentications only if the workload's own policies say nothing about tokens.
// Their issuers could otherwise sign the tokens that those policies admit.
func (o *Outcome) requests(own, all *policy.Set) []*policy.RequestAuthentication {
	if len(all.Requests) == 0 {
		return own.Requests
	}
	if len(own.Requests) == 0 && !slices.ContainsFunc(own.Authorizations, readsTokens) {
		for _, r := range all.Requests {
			o.inherit(r.Ref)
		}
		return all.Requests
	}
	for _, r := range all.Requests {
		if !slices.ContainsFunc(own.Requests, func(x *policy.RequestAuthentication) bool { return x.Ref == r.Ref }) {
			o.ignore(r.Ref)
		}
	}
	return own.Requests
}

func readsTokens(a *policy.Authorization) bool {
	// A RequestAuthentication supplies metadata too.
	isOfToken := func(m policy.Match) bool { return m.Field.OfToken() || m.Field == policy.FieldMetadata }
	return slices.ContainsFunc(a.Rules, func(r policy.Rule) bool { return slices.ContainsFunc(r.AllMatches(), isOfToken) })
}

// peer returns the workload's mTLS modes with STRICT from another cluster, unless the mode comes from an object of the
// same name in its own cluster.
func (o *Outcome) peer(own, all policy.PeerModes) policy.PeerModes {
	inherits := func(mode policy.Mode, from *policy.Ref, other policy.Mode, otherFrom *policy.Ref) bool {
		switch {
		case mode == other || otherFrom == nil:
		case other != policy.Strict || (from != nil && *from == *otherFrom):
			o.ignore(*otherFrom)
		default:
			o.inherit(*otherFrom)
			return true
		}
		return false
	}
	out := policy.PeerModes{Mode: own.Mode, From: own.From, PortsFrom: own.PortsFrom}
	if inherits(own.Mode, own.From, all.Mode, all.From) {
		out.Mode = all.Mode
		out.From = all.From
	}
	ports := slices.AppendSeq(slices.Collect(maps.Keys(own.Ports)), maps.Keys(all.Ports))
	for _, port := range collect.Distinct(ports) {
		mode, from := own.At(port)
		other, otherFrom := all.At(port)
		if inherits(mode, from, other, otherFrom) {
			mode = other
			out.PortsFrom = otherFrom
		}
		if _, declared := own.Ports[port]; declared || mode != out.Mode {
			out.Ports = collect.Put(out.Ports, port, mode)
			out.PortsFrom = cmp.Or(out.PortsFrom, all.PortsFrom)
		}
	}
	if out.Ports == nil {
		out.Ports = own.Ports
		out.PortsFrom = own.PortsFrom
	}
	return out
}
