package planner

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestPlanSaysThatDownstreamPoliciesAreUnchecked(t *testing.T) {
	from := pkitest.Must(trust.ParseDomain("cluster.local"))
	to := pkitest.Must(trust.ParseDomain("mesh.example"))
	pl := New(&Config{Domain: from, StatusRecords: fixedRecords{}})
	doc := document.New()
	for clusters := range 2 {
		doc.State(from).Downstream = make([]document.DownstreamServer, clusters)
		notes := fmt.Sprint(pl.Migrations.notes(doc, to))
		if says := strings.Contains(notes, "has not checked the policies"); says != (clusters > 0) {
			t.Errorf("with %d clusters: %s", clusters, notes)
		}
	}
}
