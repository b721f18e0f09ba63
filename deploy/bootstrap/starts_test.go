package bootstrap

import (
	"encoding/json"
	"io"
	"regexp"
	"testing"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/kube/dependents"
	"github.com/chancery-project/chancery/kube/names"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/installation"
	"github.com/chancery-project/chancery/test/process"
)

func TestTheIssuerNeedsTheFormatByName(t *testing.T) {
	process.SkipShort(t)
	r := newRelease(t, apiserver.Start(t, ""), "format", keys.NewSealingKey())
	prepare := func(values string) error {
		rendered := installation.HelmTemplate(t, "format", "--set=naming.enabled=false,policy.enabled=false"+values)
		var text string
		quoted := regexp.MustCompile(`CHANCERY_PLAN, value: (".*")`).FindStringSubmatch(rendered.MustOutput())[1]
		r.check(json.Unmarshal([]byte(quoted), &text))
		c := r.as("chancery-prepare")
		c.Plan = must(dependents.ParsePlan(text))
		return Prepare(t.Context(), c, io.Discard)
	}
	const issuer = ",certManager.enabled=true"

	t.Log("a new installation needs nothing, also at its next upgrade")
	r.check(prepare(issuer))
	r.start(names.FirstServer)
	r.check(prepare(issuer))

	t.Log("an upgraded CA needs stateFormat")
	st := must(r.settings("reader").Storage.OpenState(t.Context()))
	defer st.Store.Close()
	r.check(replica.Change(t.Context(), st.Store, st.Sealer, func(next *document.Document) error {
		next.Format = 14
		return nil
	}))
	r.check(prepare(""))
	r.fails(prepare(issuer), "`--set stateFormat=15`, which ends the rollback")
	r.fails(prepare(issuer+",stateFormat=14"), "stateFormat=15")
	r.check(prepare(issuer + ",stateFormat=15"))
	r.fails(prepare(",restarts.enabled=true"), "restarts.enabled needs the state's format 15")
	r.check(prepare(",restarts.enabled=true,stateFormat=15"))
	r.check(prepare(",server.config.restarts.timeout=1m"))
	if format := r.document().Format; format != 14 {
		t.Errorf("the Job has raised the format to %d", format)
	}
}
