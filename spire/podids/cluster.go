package podids

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/podwatch"
	"github.com/chancery-project/chancery/machine"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/hostname"
)

// Cluster renders the registrations of one cluster's pods, for csr/podauth.
type Cluster struct {
	env     *Env
	owners  *owners
	name    string
	config  *clusters.SPIFFEIDsConfig
	ignored []*regexp.Regexp

	client                    rest.Interface
	kind                      *kube.KindWatch
	namespaceWatch, nodeWatch *kube.Watch
	pods                      *podwatch.Watch
	follower                  *podwatch.Follower
	podChanges                atomic.Uint64            // counts pod events, so that report knows when to survey again
	problems                  atomic.Pointer[[]string] // from the last survey

	mu           sync.RWMutex                 // guards the rest
	namespaces   map[string]*corev1.Namespace // by name; this map and the next two are nil until they are listed
	nodes        map[string]*node
	objects      map[string]*object
	parsedFrom   map[string]*object // objects, as they were when parsed was built
	parsed       snapshot
	changes      uint64          // the part of Epoch that this cluster counts
	domain       trust.Domain    // at the last call of Epoch
	namesChanged <-chan struct{} // likewise
}

// current returns the parsed objects.
func (k *Cluster) current() snapshot {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.parsed
}

// Ready returns an error until every watch has listed its objects. From then on their last known state is used, even
// while a watch fails.
func (k *Cluster) Ready() error {
	k.mu.RLock()
	listed := k.objects != nil && k.namespaces != nil && k.nodes != nil
	k.mu.RUnlock()
	if listed {
		return nil
	}
	return fmt.Errorf("cluster %s: the ClusterSPIFFEIDs are not known: %w", k.name,
		cmp.Or(k.failure(), kube.ErrNotListed))
}

// failure returns why a watch fails, or nil.
func (k *Cluster) failure() error {
	_, objects := k.kind.Failing()
	_, namespaces := k.namespaceWatch.Failing()
	_, nodes := k.nodeWatch.Failing()
	return cmp.Or(objects, namespaces, nodes)
}

// Epoch returns a number that grows whenever Listed may have another result for the same pod.
func (k *Cluster) Epoch() (uint64, error) {
	if err := k.Ready(); err != nil {
		return 0, err
	}
	owners := k.owners.version()
	domain := k.env.Rows.Document().CurrentDomain(k.env.Domain)
	k.mu.Lock()
	defer k.mu.Unlock()
	if names := k.env.Names.Changed(); domain != k.domain || (k.parsed.hasNames && names != k.namesChanged) {
		k.domain = domain
		k.namesChanged = names
		k.changes++
	}
	return k.changes + owners, nil
}

// render returns the outcome of each object that selects a pod. If there is an error, the results are still valid, but
// may lack the names of Services.
func (k *Cluster) render(p *podwatch.Pod) ([]Result, error) {
	return k.renderIn(k.env.Rows.Document().CurrentDomain(k.env.Domain), p)
}

// renderIn is render with a trust domain as the current one.
func (k *Cluster) renderIn(domain trust.Domain, p *podwatch.Pod) (_ []Result, servicesErr error) {
	k.mu.RLock()
	parsed := k.parsed
	namespace := k.namespaces[p.Namespace]
	node := k.nodes[p.Node]
	k.mu.RUnlock()
	if len(parsed.objects) == 0 || namespace == nil || p.Node == "" || p.Account == "" {
		return nil, nil
	}
	tooLarge := !p.HasDetails() || p.LabelsDropped
	pod := &Pod{
		Meta: Meta{Name: p.Name, Namespace: p.Namespace, UID: types.UID(p.UID), Labels: p.Labels},
		Spec: Spec{ServiceAccountName: p.Account, NodeName: p.Node},
	}
	if parsed.readsDetails { // decoding them is most of the garbage of a survey
		addDetails(pod, p.Details())
	}
	pod.NamespaceLabels = namespace.Labels
	if node != nil {
		pod.Node = &node.Node
	}
	pod.Services = func() (names []string) {
		if _, watched := k.env.Names.Configured(); watched {
			names, servicesErr = k.env.Names.ServicesOf(k.name, p)
		}
		return names
	}
	doc := k.env.Rows.Document()
	results := (&Renderer{
		Objects: parsed.objects, Domains: append([]trust.Domain{domain}, doc.Names(k.env.Domain)...),
		ClusterName: cmp.Or(k.config.ClusterName, k.name), ClusterDomain: k.env.Names.ClusterDomain(),
		Ignored: k.ignored, Taken: k.taken,
	}).Render(pod)
	for i := range results {
		if tooLarge {
			results[i] = Result{Object: results[i].Object, Refused: errTooLarge}
		}
	}
	return results, servicesErr
}

var errTooLarge = errors.New("the pod's labels or annotations are too large for templates")

// addDetails copies the fields of a pod that only some templates read.
func addDetails(pod *Pod, details *corev1.Pod) {
	if details == nil {
		return
	}
	pod.Meta.GenerateName = details.GenerateName
	pod.Meta.OwnerReferences = details.OwnerReferences
	pod.Meta.Annotations = details.Annotations
	pod.Spec.Hostname = details.Spec.Hostname
	pod.Spec.Subdomain = details.Spec.Subdomain
	for _, c := range details.Spec.Containers {
		pod.Spec.Containers = append(pod.Spec.Containers, Container{Name: c.Name, Image: c.Image})
	}
}

// taken returns an error if an ID belongs to an admin or a machine, or if the profile does not allow it.
func (k *Cluster) taken(id trust.ID) error {
	switch {
	case k.env.Admins.Listed(id):
		return fmt.Errorf("%s is the ID of an admin or a viewer", id)
	case k.owners.has(id.Path()):
		return fmt.Errorf("%s is the ID of a machine or of a registration for machines", id)
	}
	return machine.CheckProfile(id, k.env.Profile)
}

// allowedNames returns the DNS names that a result's SVID gets. omitted says why the first name that it does not get
// was left out. A denial means that the names cannot be checked now.
func (k *Cluster) allowedNames(r *Result) (names []string, _ *csr.Denial, omitted error) {
	if configured, services := k.env.Names.Configured(); !configured && r.HasNames() {
		return nil, nil, errors.New("DNS names need the group dnsNames in the server's config")
	} else if !services && r.ServiceNames {
		omitted = errors.New("autoPopulateDNSNames needs dnsNames.services in the server's config")
	}
	for _, name := range r.DNSNames {
		switch d := k.env.Names.Check([]string{name}, ""); {
		case d != nil && d.Code == codes.Unavailable:
			return nil, d, nil
		case d != nil:
			omitted = cmp.Or(omitted, errors.New(d.Detail))
		case len(names) == hostname.MaxNames:
			omitted = cmp.Or(omitted, fmt.Errorf("an SVID has at most %d DNS names", hostname.MaxNames))
		default:
			names = append(names, name)
		}
	}
	return names, nil, omitted
}

// Listed returns a pod's registrations for its agent.
func (k *Cluster) Listed(p *podwatch.Pod) (all []*chanceryv1.PodRegistration) {
	results, _ := k.render(p)
	for _, r := range results {
		if !r.Served() {
			continue
		}
		listed := &chanceryv1.PodRegistration{Hint: r.Hint}
		_, _, ownAccount := r.ID.Workload()
		// An object that only renders the service account's ID, without names or lifetimes, needs no path: it adds a
		// hint.
		if hasTerms := r.HasNames() || r.TTL > 0 || r.JWTTTL > 0; hasTerms || !ownAccount {
			names, _, _ := k.allowedNames(&r)
			// The list is cached, and does not need the trust domain.
			listed.Path = strings.Clone(r.ID.Path())
			listed.Revision = crc32.ChecksumIEEE(fmt.Append(nil, names, r.TTL)) // changes with the names and the lifetime
		}
		all = append(all, listed)
	}
	return all
}

// Terms returns the terms of the pod's registration with this path, or a *csr.Denial.
func (k *Cluster) Terms(p *podwatch.Pod, path string) (csr.Terms, error) {
	if err := k.Ready(); err != nil {
		return csr.Terms{}, &csr.Denial{Code: codes.Unavailable, Reason: csr.ReasonNotReady, Detail: err.Error()}
	}
	results, servicesErr := k.render(p)
	i := slices.IndexFunc(results, func(r Result) bool { return r.Served() && r.ID.Path() == path })
	if i < 0 {
		return csr.Terms{}, &csr.Denial{
			Code: codes.PermissionDenied, Reason: csr.ReasonRegistration,
			Detail:     fmt.Sprintf("no ClusterSPIFFEID gives pod %s/%s the path %.200q", p.Namespace, p.Name, path),
			RetryAfter: time.Second, // the agent may have it from a replica with a newer object
		}
	}
	r := &results[i]
	names, d, _ := k.allowedNames(r)
	if servicesErr != nil && r.ServiceNames {
		d = &csr.Denial{Code: codes.Unavailable, Reason: csr.ReasonNamesUnavailable, Detail: servicesErr.Error()}
	}
	if d != nil {
		return csr.Terms{}, d
	}
	return csr.Terms{DNSNames: names, TTL: r.TTL, JWTTTL: r.JWTTTL}, nil
}
