package meshconsole

import (
	"encoding/json"
	"fmt"
	"hash/crc32"
	"net/url"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/policy/workloads"
	"github.com/chancery-project/chancery/trust"
)

// joinedExport holds the policies and workloads that the replicas export.
type joinedExport struct {
	settings  policy.Mesh
	own       trust.Domain
	parser    parse.Parser
	objects   []policy.Object
	volatile  []string              // the selected labels that differ between the pods of a workload
	workloads []*workloads.Workload // those that the query selects, sorted by name

	exports []*export           // by replica
	notices map[string][]notice // by workloadlist.WorkloadKey

	before, after int      // the numbers of matching workloads on each side of the query's cursor
	accounts      []string // of all workloads, if the query asks for them
}

// sets returns the policies that apply to each workload.
func (m *joinedExport) sets(of ...*workloads.Workload) []*policy.Set {
	a := attach.NewResolving(m.parser.Resolver(), m.settings)
	a.Replace("", m.objects)
	return collect.Map(of, func(w *workloads.Workload) *policy.Set { return a.Preview(w.Workload) })
}

// find returns the workload that a link or a user names. Workloads with one name, such as two versions of a
// Deployment, differ in the variant parameter. A variant that is gone is never replaced by another.
func (m *joinedExport) find(query url.Values) (*workloads.Workload, error) {
	name := query.Get("name")
	for _, w := range m.workloads {
		if query.Has("variant") && w.String() == name && variantOf(w) == query.Get("variant") {
			return w, nil
		}
	}
	if query.Has("variant") {
		return nil, fmt.Errorf("unknown workload %s: the one that you selected has stopped or changed", name)
	}
	// The errors of Find are replaced, because they are written for commands: they suggest flags, and assume that all
	// workloads are loaded.
	w, err := workloads.NewIndex(m.workloads).Find(name)
	switch {
	case err == nil:
		return w, nil
	case strings.Count(name, "/") != 1:
		return nil, fmt.Errorf("workload %q should be NAMESPACE/NAME", name)
	case len(m.workloads) > 1:
		return nil, fmt.Errorf("workload %s is ambiguous: several workloads or versions have that name", name)
	}
	return nil, fmt.Errorf("unknown workload %s", name)
}

// variantOf returns a checksum of a workload, by which a link tells workloads of the same name apart.
func variantOf(w *workloads.Workload) string {
	data, _ := json.Marshal(w.Workload)
	return fmt.Sprintf("%08x", crc32.ChecksumIEEE(data))
}
