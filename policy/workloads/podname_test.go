package workloads

import (
	"strings"
	"testing"

	"github.com/chancery-project/chancery/policy"
)

func TestAPodsNameLeadsToItsController(t *testing.T) {
	long := strings.Repeat("a", 52)
	var all []*Workload
	for name, kind := range map[string]string{
		"web": "Deployment", "web-api": "Deployment", "web-db": "DaemonSet", "db": "StatefulSet", "db-1": "StatefulSet",
		"load": "Job", "load-2": "Job", "report": "CronJob", "described": "", "shop": "Deployment",
		long: "Deployment", long + "-and-even-longer": "DaemonSet",
	} {
		all = append(all, &Workload{Workload: policy.Workload{
			Namespace: "n", Name: name, Labels: map[string]string{"name": name}, Pod: &policy.Pod{OwnerKind: kind},
		}})
	}
	x := NewIndex(all)
	for pod, want := range map[string]string{
		"web-559cfbcbc9-dxkdl":       "web",
		"web-api-559cfbcbc9-dxkdl":   "web-api",
		"web-db-dxkdl":               "web-db",
		"db-12":                      "db",
		"db-1-0":                     "db-1",
		"load-dxkdl":                 "load",
		"load-7-dxkdl":               "load",
		"report-29991234-dxkdl":      "report",
		"report-29991234-3-dxkdl":    "report",
		"described-559cfbcbc9-dxkdl": "described",
		long + "-559cfdxkdl":         long,
		long + "-and-edxkdl":         long + "-and-even-longer",

		"load-2-dxkdl":              "ambiguous",
		"shop-api-559cfbcbc9-dxkdl": "unknown workload", // not shop's
		"shop-db-dxkdl":             "unknown workload",
		"shop-dxkdl":                "unknown workload",
		"shop-0":                    "unknown workload",
		"load-cache":                "unknown workload",
		long + "-apixxdxkdl":        "unknown workload",
	} {
		w, err := x.Find("n/" + pod)
		if (err == nil && w.Name != want) || (err != nil && !strings.Contains(strings.Split(err.Error(), ":")[0], want+" n/") &&
			!strings.Contains(err.Error(), "is "+want+":")) {
			t.Errorf("%s: got %v, %v; want %s", pod, w, err, want)
		}
	}
	if w, err := x.Find("other/web-559cfbcbc9-dxkdl"); err == nil {
		t.Errorf("a pod of another namespace belongs to %v", w)
	}
}
