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
// and Services of mesh.files. cluster selects among the watched clusters, unless it is "". c may be nil.
func (c *Controller) AddCheckInput(cluster string, in *policyserver.CheckInput) {
	if c == nil {
		return
	}
	for _, value := range c.fileInputs.Range {
		ofFile := value.(*policyserver.CheckInput)
		in.Objects = append(in.Objects, ofFile.Objects...)
		in.Warnings = append(in.Warnings, ofFile.Warnings...)
	}
	in.Warn(lint.Ignored, c.files.Warnings()...)
	var all []policyserver.CheckWarning
	seen := map[finding]bool{} // each view has the objects of the files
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
	for _, s := range c.registry.Invalid() {
		add(lint.Reading, s.Key, s.Errors...)
	}
	for _, o := range c.registry.Warned() {
		add(lint.Reading, o.Key, o.Warnings...)
	}
	for _, v := range c.serving() {
		if cluster != "" && v.cluster != "" && v.cluster != cluster {
			continue
		}
		x := v.outside.Load()
		if x == nil {
			in.Notes = append(in.Notes, "the server's registry has not synced, so its objects were not checked")
			continue
		}
		in.ClosedBy = cmp.Or(in.ClosedBy, x.closedByAdmins(""))
		for _, f := range slices.Concat(x.found, ruleFindings(v.derived.rules.Load().Problems)) {
			if !c.leftToIstio(f) {
				add(lint.Ignored, f.Key, policy.Problem{Message: f.cause + "; " + f.effect})
			}
		}
		for _, w := range cmp.Or(v.kuma.compiled.Load(), new(kuma.Mesh)).Warnings {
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
