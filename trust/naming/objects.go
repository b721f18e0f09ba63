package naming

import (
	"fmt"
	"hash/maphash"
	"net/netip"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/trust"
)

// Kind is a kind of object that contributes identities.
type Kind string

const (
	KindPod      Kind = "pod"
	KindService  Kind = "service"
	KindSlice    Kind = "endpointslice"
	KindEntry    Kind = "serviceentry"
	KindWorkload Kind = "workloadentry"
)

// Kinds lists all kinds. A cluster has synced once each of them has.
var Kinds = []Kind{KindPod, KindService, KindSlice, KindEntry, KindWorkload}

// Key identifies an object in a cluster.
type Key struct {
	Kind            Kind
	Namespace, Name string
}

// Object is the part of a cluster object that naming uses: one of the types below. It must not be modified after it is
// passed to a Cluster.
type Object interface{ Key() Key }

// Pod is a pod.
type Pod struct {
	Namespace, Name string
	UID             UID
	Account         string // empty: default, as for a mirror pod
	Ended           bool   // phase is Succeeded or Failed
	Labels          Labels
	Addresses       [2]netip.Addr // one of each IP family, or zero
	HostNetwork     bool
}

// Service is a Service.
type Service struct {
	Namespace, Name string
	External        bool   // type ExternalName: pods and annotations are ignored
	Selector        Labels // nil if its endpoints are managed externally
	// Accounts and IDs are the values of the annotations alpha.istio.io/kubernetes-serviceaccounts and
	// alpha.istio.io/canonical-serviceaccounts.
	Accounts, IDs string
}

// Slice is an EndpointSlice.
type Slice struct {
	Namespace, Name string
	Service         string // in the same namespace
	Pods            []PodRef
	// Endpoints are those with a pod in another namespace, or without a targetRef. They count only if the Service has
	// no selector.
	Endpoints []Endpoint
}

// Endpoint is an endpoint that counts only if a pod has its address.
type Endpoint struct {
	Address netip.Addr
	Pod     PodRef // zero without a targetRef
}

// PodRef is the targetRef of an endpoint.
type PodRef struct {
	Namespace, Name string // an empty namespace means the slice's
	UID             UID    // zero matches any pod of that name
}

// Entry is a ServiceEntry of Istio.
type Entry struct {
	Namespace, Name string
	Hosts           []string
	IDs             []string // subjectAltNames
	Selector        Labels   // workloadSelector
	Accounts        []string // serviceAccount of its own endpoints
	Problem         string   // the spec is unreadable; the last valid version stays in effect
	Note            string   // part of the spec is ignored
}

// Workload is a WorkloadEntry of Istio.
type Workload struct {
	Namespace, Name string
	Account         string // empty if it has no identity
	Labels          Labels
	Problem         string // as in Entry
}

// Key implements Object.
func (o *Pod) Key() Key { return Key{KindPod, o.Namespace, o.Name} }

// Key implements Object.
func (o *Service) Key() Key { return Key{KindService, o.Namespace, o.Name} }

// Key implements Object.
func (o *Slice) Key() Key { return Key{KindSlice, o.Namespace, o.Name} }

// Key implements Object.
func (o *Entry) Key() Key { return Key{KindEntry, o.Namespace, o.Name} }

// Key implements Object.
func (o *Workload) Key() Key { return Key{KindWorkload, o.Namespace, o.Name} }

// UID is a shortened object UID. It distinguishes pods of the same name.
type UID uint64

var uidSeed = maphash.MakeSeed()

// UIDOf shortens a UID. The empty UID maps to zero.
func UIDOf(uid string) UID {
	if uid == "" {
		return 0
	}
	return UID(maphash.String(uidSeed, uid) | 1)
}

// Labels is a set of labels or a selector, sorted and joined into one comparable string.
type Labels string

// label is one "key=value" element of Labels. Keys contain no '='.
type label = string

// LabelsOf joins labels.
func LabelsOf(m map[string]string) Labels {
	all := make([]string, 0, len(m))
	for k, v := range m {
		all = append(all, k+"="+v)
	}
	slices.Sort(all)
	return Labels(strings.Join(all, ","))
}

// split returns the sorted labels, or nil if there are none.
func (l Labels) split() []label {
	if l == "" {
		return nil
	}
	return strings.Split(string(l), ",")
}

// covers reports whether labels include all of a selector's. Both must be sorted.
func covers(labels, selector []label) bool {
	for _, want := range selector {
		i, found := slices.BinarySearch(labels, want)
		if !found {
			return false
		}
		labels = labels[i+1:]
	}
	return true
}

// Limits on the names in one object and one service. Readers may truncate their input just above them.
const (
	MaxNamed  = 200  // identities that one object lists explicitly
	MaxHosts  = 256  // of a ServiceEntry
	maxListed = 1000 // identities of one service, aliases included
)

// accountsOf parses names of service accounts in one namespace, such as those in an annotation.
func accountsOf(d trust.Domain, namespace, field string, names []string) (ids []trust.ID, problems []string) {
	return idsOf(field, names, func(name string) (trust.ID, error) {
		if name == "" {
			return trust.ID{}, fmt.Errorf("empty value; expected the name of a service account in namespace %s",
				namespace)
		}
		return trust.WorkloadID(d, namespace, name)
	})
}

// canonical parses literal SPIFFE IDs.
func canonical(field string, names []string) (ids []trust.ID, problems []string) {
	return idsOf(field, names, trust.ParseID)
}

// idsOf parses a list of identities. Invalid entries are skipped and reported; the valid ones still apply.
func idsOf(field string, names []string, parse func(string) (trust.ID, error)) (ids []trust.ID, problems []string) {
	for i, name := range names {
		if i == MaxNamed {
			return ids, append(problems, fmt.Sprintf("%s: more than %d names; the rest are ignored", field, MaxNamed))
		}
		id, err := parse(strings.TrimSpace(name))
		if err == nil && id.Reserved() {
			err = fmt.Errorf("%.80q is reserved for Chancery and cannot serve other services", id)
		}
		if err != nil {
			if len(problems) < maxProblems {
				problems = append(problems, fmt.Sprintf("%s[%d]: %v", field, i, err))
			}
			continue
		}
		ids = append(ids, id)
	}
	return ids, problems
}

// list splits a comma-separated annotation.
func list(s string) []string {
	if strings.TrimSpace(s) == "" {
		return nil
	}
	return strings.SplitN(s, ",", MaxNamed+2)
}

// CheckLabels rejects labels that Labels cannot represent unambiguously. The API server validates object labels, but
// not those in the spec of an Istio object.
func CheckLabels(m map[string]string) error {
	for k, v := range m {
		if k == "" || strings.ContainsAny(k, "=,") || strings.ContainsAny(v, "=,") {
			return fmt.Errorf("%.80q: %.80q is not a valid label; use letters, digits, '-', '_', '.' and '/'", k, v)
		}
	}
	return nil
}
