package policy

import (
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/assert"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/istio"
	"github.com/chancery-project/chancery/policy/workloads"
	"github.com/chancery-project/chancery/trust"
)

// World is what a command works on.
type World struct {
	Mesh      policy.Mesh
	Objects   []policy.Object
	Workloads []*workloads.Workload
	Tests     []*assert.Test
	// Wrong are documents that cannot be read and are no policies; what is wrong with policies is in Objects.
	Wrong []Wrong
	// Passed says which documents are of no kind that is read.
	Passed []string
	// Notes are what else to know, such as fields of the mesh config that are not read.
	Notes []string

	seen  map[string]bool       // files that were read
	size  int                   // of them, in bytes
	first map[policy.Ref]string // where an object was read first
}

// Wrong is what is wrong with a document.
type Wrong struct {
	At, Message string
}

// Own is the own trust domain.
func (w *World) Own() (trust.Domain, error) {
	if len(w.Mesh.TrustDomains) == 0 {
		return trust.Domain{}, fmt.Errorf("the trust domain is unknown; set --trust-domain")
	}
	return trust.ParseDomain(w.Mesh.TrustDomains[0])
}

// Effective returns what counts for one workload.
func (w *World) Effective(one *workloads.Workload) (*policy.Effective, error) {
	all, _, err := w.Effectives([]*workloads.Workload{one})
	if err != nil {
		return nil, err
	}
	return all[0], nil
}

// Effectives returns what counts for each of some workloads, and what became of the objects.
func (w *World) Effectives(of []*workloads.Workload) ([]*policy.Effective, []policy.Status, error) {
	plain := make([]policy.Workload, len(of))
	for i, one := range of {
		plain[i] = one.Workload
	}
	sets, statuses := attach.Sets(w.Mesh, w.Objects, plain)
	out := make([]*policy.Effective, len(of))
	for i, set := range sets {
		e, err := policy.NewEffective(set)
		if err != nil {
			return nil, nil, fmt.Errorf("policies of %s: %w", of[i], err)
		}
		out[i] = e
	}
	return out, statuses, nil
}

// Peers returns the identities of the workloads.
func (w *World) Peers(own trust.Domain) []trust.ID {
	var out []trust.ID
	for _, one := range w.Workloads {
		if one.ServiceAccount == "" {
			continue
		}
		if id, err := trust.WorkloadID(own, one.Namespace, one.ServiceAccount); err == nil && !slices.Contains(out, id) {
			out = append(out, id)
		}
	}
	return out
}

// Empty returns an error if there is no policy in what was read, that says what there is; nil if there is one, or something that could not be read.
func (w *World) Empty(names []string) error {
	if len(w.Objects)+len(w.Wrong) > 0 {
		return nil
	}
	other := ""
	if n := len(w.Passed); n > 0 {
		other = fmt.Sprintf(", the first being %s", w.Passed[0])
	}
	return fmt.Errorf("no policy found in %s: read %s with %s, %s and %s%s. A policy is a %s, %s or %s of %s; use "+
		"--allow-empty to accept files without one", firstOf(names),
		many(len(w.seen), "file"), many(len(w.Workloads), "workload"), many(len(w.Tests), "test"), many(len(w.Passed), "other object"), other, istio.KindPeer, istio.KindRequest, istio.KindAuthorization, istio.Group)
}

// maxNamed bounds the files that an error names.
const maxNamed = 5

func many(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}

// denying says what an object that is not valid does where it is. A server exports the last valid state if it knows one.
func denying(o policy.Object) string {
	said := fmt.Sprintf("%s from %s is invalid and denies all traffic to its target: %s", o.Ref, o.Source, o.Errors[0])
	if o.Source == theCluster {
		said += " (a server that has an earlier valid version uses that instead)"
	}
	return said
}

// Invalid returns an error that names each object that cannot be read, for commands whose answer would be about something else without it; nil if there
// is none. An object of a cluster or server that is not valid is no error: it counts there, as a denial of all that it is for, and the notes say so.
func (w *World) Invalid() error {
	var first string
	n := 0
	add := func(s string) {
		if n++; n == 1 {
			first = s
		}
	}
	for _, o := range w.Objects {
		if len(o.Errors) > 0 && (o.Source == theServer || o.Source == theCluster) {
			w.Notes = append(w.Notes, denying(o))
			continue
		}
		for _, p := range o.Errors {
			add(fmt.Sprintf("%s: %s: %s", o.Source, o.Ref, p))
		}
	}
	for _, one := range w.Wrong {
		add(one.At + ": " + one.Message)
	}
	switch n {
	case 0:
		return nil
	case 1:
		return fmt.Errorf("%s", first)
	}
	return fmt.Errorf("%s (and %d more; `chancery policy check` lists them all)", first, n-1)
}
