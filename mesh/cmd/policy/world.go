package policy

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/mesh/policyserver"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/assert"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/policy/workloads"
	"github.com/chancery-project/chancery/trust"
)

// World holds the policies, workloads, tests and mesh settings that a command works on.
type World struct {
	Mesh policy.Mesh
	// DefaultNamespace is that of objects that name none; empty means "default".
	DefaultNamespace string
	// Linkerd is nil for the default settings.
	Linkerd   *linkerd.Settings
	Objects   []policy.Object
	Workloads []*workloads.Workload
	Tests     []*assert.Test
	// Wrong lists invalid documents other than policies. Policy errors are in Objects.
	Wrong []Wrong
	// Passed lists the skipped documents of other kinds.
	Passed []string
	// Notes are remarks for the user, such as ignored mesh config fields.
	Notes []string

	gaps []string // what a cluster or server did not supply

	// The objects of all of a server's clusters, if the workloads inherit from them: as exported, and then parsed.
	allExported [][]byte
	all         []policy.Object

	ofServer policyserver.CheckInput // only check asks for it

	stdin *input
	seen  map[string]bool       // files that were read
	count int                   // files that were listed, for the limit on their number
	size  int64                 // bytes that were read, for the limit on their size
	first map[policy.Ref]string // where each object was first defined

	kuma       kumaObjects
	registry   registryObjects
	unenforced []Wrong               // what Chancery does not enforce; only check collects it
	services   workloads.Services    // they supply the workloads' port protocols and waypoints
	unresolved []*workloads.Workload // Workloads as they were read, before resolve
	indexed    *workloads.Index      // cached by index
	volatile   []string              // labels that Kubernetes sets on pods, and that policies mention

	skippedEntries []skippedEntry
}

// Wrong is an error in a document.
type Wrong struct {
	At, Message string
}

// Parser returns the parser for the world's settings.
func (w *World) Parser() parse.Parser {
	return parse.Parser{DefaultNamespace: w.DefaultNamespace, RootNamespace: w.Mesh.RootNamespace, Linkerd: w.Linkerd}
}

// namespace returns that of the objects that name none.
func (w *World) namespace() string { return cmp.Or(w.DefaultNamespace, "default") }

// resolve merges the pods of each workload into one entry, unless they differ in one of the volatile labels, and
// applies the Services to the result. It may be called again with more labels.
func (w *World) resolve(volatile []string) {
	if w.unresolved == nil {
		w.unresolved = w.Workloads
	}
	w.Workloads = workloads.Distinguish(w.unresolved, volatile)
	w.indexed = nil
	notes := w.services.Apply(w.Workloads)
	for _, key := range w.volatile {
		if !slices.ContainsFunc(w.Workloads, func(one *workloads.Workload) bool { return one.Labels[key] != "" }) {
			notes = append(notes, fmt.Sprintf("a policy mentions the label %s, which Kubernetes sets on pods, and no "+
				"loaded workload has it; use --kubeconfig or --labels", key))
		}
	}
	w.Notes = collect.AppendNew(w.Notes, notes...)
}

// Own returns the local trust domain.
func (w *World) Own() (trust.Domain, error) {
	if len(w.Mesh.TrustDomains) == 0 {
		return trust.Domain{}, fmt.Errorf("the trust domain is unknown; set --trust-domain")
	}
	return trust.ParseDomain(w.Mesh.TrustDomains[0])
}

// index finds the workloads by name.
func (w *World) index() *workloads.Index {
	if w.indexed == nil {
		w.indexed = workloads.NewIndex(w.Workloads)
	}
	return w.indexed
}

// Peers returns the identities of the workloads.
func (w *World) Peers(own trust.Domain) []trust.ID {
	var out []trust.ID
	seen := map[trust.ID]bool{}
	for _, one := range w.Workloads {
		if one.ServiceAccount == "" {
			continue
		}
		if id, err := trust.WorkloadID(own, one.Namespace, one.ServiceAccount); err == nil && !seen[id] {
			seen[id] = true
			out = append(out, id)
		}
	}
	return out
}

// Empty returns an error that describes the input if it contains no policy. It returns nil if there is a policy or an
// invalid document.
func (w *World) Empty(names []string) error {
	if len(w.Objects)+len(w.Wrong)+len(w.kuma.objects)+w.registry.rules > 0 || w.registry.reported() {
		return nil
	}
	other := ""
	if len(w.Passed) > 0 {
		other = ", the first being " + w.Passed[0]
	}
	var kinds []string
	for _, k := range parse.Kinds() {
		kinds = collect.AppendNew(kinds, k.Group)
	}
	if len(w.unenforced) > 0 {
		other += " (" + w.unenforced[0].At + ": " + w.unenforced[0].Message + ")"
	} else if len(w.Notes) > 0 {
		other += " (" + w.Notes[0] + ")"
	}
	return fmt.Errorf("no policy found in %s: read %s with %s, %s and %s%s. Policies are in the API groups %s; use "+
		"--allow-empty to accept files without one", text.List(names, maxNamed), text.Count(len(w.seen), "file"),
		text.Count(len(w.Workloads), "workload"), text.Count(len(w.Tests), "test"),
		text.Count(len(w.Passed), "other object"), other, strings.Join(kinds, ", "))
}

// maxNamed bounds the files that an error names.
const maxNamed = 5

// denying describes the effect of an invalid object. A server exports the last valid version if it has one.
func denying(o policy.Object) string {
	if o.Advisory {
		return fmt.Sprintf("%s from %s is invalid and ignored: %s", o.Ref, o.Source, o.Errors[0])
	}
	if o.Ref.Group != "" {
		return fmt.Sprintf("%s from %s is invalid and allows nothing: %s", o.Ref, o.Source, o.Errors[0])
	}
	said := fmt.Sprintf("%s from %s is invalid and denies all traffic to its target: %s", o.Ref, o.Source, o.Errors[0])
	if o.Source == sourceCluster {
		said += " (a server that has an earlier valid version uses that instead)"
	}
	return said
}

// Invalid returns an error if any object in a file is invalid, because a command's result would be misleading without
// it. An invalid object in a cluster or server is not an error: it denies all traffic to its target there and here, and
// a note says so.
func (w *World) Invalid() error {
	var all []string
	for _, o := range w.Objects {
		if len(o.Errors) > 0 && (o.Source == sourceServer || o.Source == sourceCluster) {
			w.Notes = append(w.Notes, denying(o))
			continue
		}
		for _, p := range o.Errors {
			all = append(all, fmt.Sprintf("%s: %s: %s", o.Source, o.Ref, p))
		}
	}
	for _, one := range w.Wrong {
		all = append(all, one.At+": "+one.Message)
	}
	switch len(all) {
	case 0:
		return nil
	case 1:
		return errors.New(all[0])
	}
	return fmt.Errorf("%s (and %d more; `chancery policy check` lists them all)", all[0], len(all)-1)
}
