package policy

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh/policyserver"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestAServersWorkloadsGetTheWarningsOfFiles(t *testing.T) {
	deny := func(name, operation string) string {
		return denyPolicy("name: "+name, "selector: {matchLabels: {app: a}}, rules: [{to: [{operation: {"+operation+"}}]}]")
	}
	policies := deny("of-the-service", `ports: ["80"]`) + deny("only-declared", `ports: ["9090"]`) +
		deny("only-a-target", `ports: ["7000"]`) + deny("on-tcp", `ports: ["5000"], methods: [POST]`)
	objects := manifest("v1", "Pod", "name: a, labels: {app: a}", `spec: {containers: [{name: a, env: [{name: A, value: hunter2}],
  ports: [{containerPort: 8080}, {containerPort: 9090}, {containerPort: 5000, name: db}]}]}`) +
		manifest("v1", "Service", "name: a", `spec: {selector: {app: a}, ports: [{port: 80, targetPort: 8080},
  {port: 70, targetPort: 7000}, {name: tcp, port: 50, targetPort: db}]}`)
	warnings := func(w *Input) []string {
		return collect.Map(pkitest.Must(check(w, false, nil)).Warnings, func(p problemJSON) string {
			return p.Lint + " " + p.Object.Name
		})
	}
	load := func(text string) *Input {
		return pkitest.Must((&SourceFlags{Files: []string{write(t, t.TempDir(), "a.yaml", text)}, checking: true}).Load(t.Context()))
	}
	want := warnings(load(policies + objects))
	if !slices.Equal(want, []string{"port-of-nobody of-the-service", "deny-widened on-tcp"}) {
		t.Fatalf("the files get %q", want)
	}

	var in policyserver.CheckInput
	for _, d := range pkitest.Must(yamldoc.Read([]byte(objects))) {
		in.AddDocument(d, "default")
	}
	sent := pkitest.Must(json.Marshal(in))
	if strings.Contains(string(sent), "hunter2") {
		t.Errorf("viewers get a pod's environment: %s", sent)
	}
	subscribed := [][]byte{[]byte(`{"namespace": "default", "name": "a", "serviceAccount": "default", "labels": {"app": "a"}}`)}
	for _, c := range []struct {
		input     []byte
		workloads [][]byte
		want      []string
	}{{sent, subscribed, want}, {sent, nil, want}, {[]byte("{}"), subscribed, nil}} {
		w := load(policies)
		e := &export{ExportPoliciesResponse: &chanceryv1.ExportPoliciesResponse{Workloads: c.workloads}}
		err := errors.Join(json.Unmarshal(c.input, &e.checkInput), w.addExport(e))
		w.resolve(nil)
		if got := warnings(w); err != nil || len(w.workloads.all) != 1 || fmt.Sprint(got) != fmt.Sprint(c.want) {
			t.Errorf("%s and %s: %d workloads get %q, %v; want %q", c.input, c.workloads, len(w.workloads.all), got, err, c.want)
		}
	}
}
