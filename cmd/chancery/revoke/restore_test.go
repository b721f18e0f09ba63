package revoke

import (
	"strings"
	"testing"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/chanceryv1"
)

func TestRestorePromisesOnlyWhatTheCRLsEnforce(t *testing.T) {
	for name, c := range map[string]struct {
		delivery     client.Delivery
		certificates uint64
		warns        bool
	}{
		"in effect":              {client.Delivery{}, 1, false},
		"held back":              {client.Delivery{Delayed: "the cause"}, 1, true},
		"not on the CRLs":        {client.Delivery{MissingLogs: []string{"the cause"}}, 0, true},
		"CRLs are off":           {client.Delivery{NotEnforcing: []string{"the cause"}}, 1, true},
		"off, and all have gone": {client.Delivery{NotEnforcing: []string{"the cause"}}, 0, false},
	} {
		all := []*chanceryv1.Revocation{
			{Predicate: &chanceryv1.Predicate{SpiffeId: web}, Count: c.certificates},
			{Predicate: &chanceryv1.Predicate{SpiffeId: web + "2"}, Count: 1},
		}
		for _, format := range []string{"text", "json"} {
			var out strings.Builder
			if err := printRestored(&out, format, web, gapsOf(web, all, c.delivery), nil); err != nil {
				t.Fatal(err)
			}
			promises := strings.Contains(out.String(), "stay revoked")
			if strings.Contains(out.String(), "the cause") != c.warns || (format == "text" && promises == c.warns) {
				t.Errorf("%s: %s", name, &out)
			}
		}
	}
}
