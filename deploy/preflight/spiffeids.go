package preflight

import (
	"context"
	"regexp"

	"github.com/chancery-project/chancery/trust/idpath"
)

// spiffeIDs names the ClusterSPIFFEIDs whose IDs a server may refuse.
func (c *check) spiffeIDs(ctx context.Context) error {
	if !c.Values.SPIRE.ClusterSPIFFEIDs.Enabled {
		return nil
	}
	all, err := list[struct {
		Metadata struct{ Name string }
		Spec     struct{ SPIFFEIDTemplate string }
	}](ctx, c.Cluster, "/apis/spire.spiffe.io/v1alpha1/clusterspiffeids", nil)
	for _, o := range all {
		if mayNameAnotherAccount(o.Spec.SPIFFEIDTemplate) {
			c.report(Warning, "ClusterSPIFFEID "+o.Metadata.Name+" gives no ID to a pod whose service account differs "+
				"from the one after /sa/", "write {{ .PodSpec.ServiceAccountName }} there, or use another word than sa")
		}
	}
	return err
}

var (
	ownAccount = regexp.MustCompile(`\{\{[-\s]*\.PodSpec\.ServiceAccountName[-\s]*\}\}`)
	anyAction  = regexp.MustCompile(`(?s)\{\{.*?\}\}`)
)

func mayNameAnotherAccount(template string) bool {
	const own = "(own)"
	for o := range idpath.Owners(anyAction.ReplaceAllString(ownAccount.ReplaceAllString(template, own), "x") + "/") {
		if o.Account != "" && o.Account != own {
			return true
		}
	}
	return false
}
