package preflight

import (
	"context"
	"regexp"

	"github.com/chancery-project/chancery/trust/idpath"
)

// checkSPIFFEIDs warns about each ClusterSPIFFEID whose template may name another service account than the pod's own. A
// server refuses such an ID.
func checkSPIFFEIDs(ctx context.Context, t target, out *outcome) error {
	if !t.Values.SPIRE.ClusterSPIFFEIDs.Enabled {
		return nil
	}
	all, err := list[struct {
		Metadata struct{ Name string }
		Spec     struct{ SPIFFEIDTemplate string }
	}](ctx, t.Cluster, "/apis/spire.spiffe.io/v1alpha1/clusterspiffeids", nil)
	for _, o := range all {
		if mayNameAnotherAccount(o.Spec.SPIFFEIDTemplate) {
			out.report(Warning,
				"ClusterSPIFFEID "+o.Metadata.Name+" gives no ID to a pod whose service account differs "+
					"from the one after /sa/", "write {{ .PodSpec.ServiceAccountName }} there, or use another word than sa")
		}
	}
	return err
}

var (
	// ownAccount matches the template action {{ .PodSpec.ServiceAccountName }}, with or without trim markers.
	ownAccount = regexp.MustCompile(`\{\{[-\s]*\.PodSpec\.ServiceAccountName[-\s]*\}\}`)
	// anyAction matches any template action, such as {{ .PodMeta.Name }}.
	anyAction = regexp.MustCompile(`(?s)\{\{.*?\}\}`)
)

// mayNameAnotherAccount reports whether a template has anything but the pod's own service account after /sa/, as in
// spiffe://td/ns/shop/sa/{{ .PodMeta.Name }}. It replaces the actions with placeholders and parses the result as a
// path.
func mayNameAnotherAccount(template string) bool {
	const own = "(own)"
	for o := range idpath.Owners(anyAction.ReplaceAllString(ownAccount.ReplaceAllString(template, own), "x") + "/") {
		if o.Account != "" && o.Account != own {
			return true
		}
	}
	return false
}
