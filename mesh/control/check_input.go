package control

import (
	"cmp"
	"slices"

	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/mesh/policyserver"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/lint"
)

// maxCheckWarnings limits the warnings about the registry's objects that `policy check` gets.
const maxCheckWarnings = 10_000

// AddCheckInput adds what `policy check` would say of the registry's objects if it read them from files, and the pods
// and Services of mesh.files. cluster selects among the watched clusters, unless it is "".
func (fs *Findings) AddCheckInput(cluster string, in *policyserver.CheckInput) {
	if fs.files != nil {
		fs.files.addCheckInput(in)
	}
	var all []policyserver.CheckWarning
	seen := map[finding]bool{} // each cluster has the objects of the files
	add := func(id string, key registry.Key, problems ...policy.Problem) {
		for _, p := range problems {
			f := finding{Key: key, source: p.Field, cause: p.Message}
			if !seen[f] && (cluster == "" || key.Cluster == cluster || key.Cluster == registry.Files) {
				seen[f] = true
				all = append(all, policyserver.CheckWarning{
					Lint: id, Object: RefOf(key), Field: p.Field, Message: p.Message,
				})
			}
		}
	}
	for _, s := range fs.registry.Invalid() {
		add(lint.Reading, s.Key, s.Errors...)
	}
	for _, o := range fs.registry.Warned() {
		add(lint.Reading, o.Key, o.Warnings...)
	}
	for _, p := range fs.publishers.serving() {
		if cluster != "" && p.objects.cluster != "" && p.objects.cluster != cluster {
			continue
		}
		x := p.egress.plan.Load()
		if x == nil {
			in.Notes = append(in.Notes, "the server's registry has not synced, so its objects were not checked")
			continue
		}
		in.ClosedBy = cmp.Or(in.ClosedBy, x.closedByAdmins(""))
		for _, f := range slices.Concat(x.found, ruleFindings(p.services.rules.Load().Problems)) {
			if !fs.coverage.leftToIstio(f) {
				add(lint.Ignored, f.Key, policy.Problem{Message: f.cause + "; " + f.effect})
			}
		}
		for _, w := range cmp.Or(p.kuma.compiled.Load(), new(kuma.Mesh)).Warnings {
			if !w.Object.Closed {
				add(lint.Reading, w.Object.Key, policy.Problem{Message: w.Message})
			}
		}
	}
	namespace := func(w policyserver.CheckWarning) string { return w.Object.Namespace }
	in.Warnings = append(in.Warnings, fairShare(all, maxCheckWarnings, namespace)...)
}

// RefOf names an object of the registry in the output of `policy check`.
func RefOf(k registry.Key) *policy.Ref {
	return &policy.Ref{Group: k.Kind.Group, Kind: k.Kind.Kind, Namespace: k.Namespace, Name: k.Name.Name}
}
