package status

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health"
)

func TestServersProblemsAreFindingsOnce(t *testing.T) {
	s, err := StateOf(&chanceryv1.GetStatusResponse{
		MeshError: "forbidden",
		Problems: []*chanceryv1.GetStatusResponse_Problem{
			{Id: "mesh.failing", Subject: "service registry", Text: "is incomplete or stale: forbidden"},
			{Id: "publishing.failing", Subject: "roots", Text: "are 100% stale"},
			{Id: "future.failing", Subject: "a part", Text: "fails\ntwice", Critical: true},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, f := range health.Judge(s) {
		got = append(got, strings.Join([]string{string(f.Severity), f.ID, f.Subject, f.Problem}, " "))
		if unknown := strings.Contains(f.Meaning, "does not know"); unknown != (f.ID == "future.failing") ||
			f.Remedy == "" {
			t.Errorf("%+v", f)
		}
	}
	if want := []string{
		"critical future.failing a part fails; twice",
		"warning mesh.failing service registry is incomplete or stale: forbidden",
		"warning publishing.failing roots are 100% stale",
	}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if data, err := json.Marshal(s); err != nil || strings.Contains(string(data), "future") {
		t.Errorf("the state's JSON has a new key: %s, %v", data, err)
	}
}
